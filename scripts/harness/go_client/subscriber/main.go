// Follows a folder like a service that never reopens a watch.
//
//	subscriber FOLDER USER PASSWORD URL...
//
// It replaces the keys in FOLDER/config/ with one transaction, and then prints their events from a
// plain watch loop. It also prints the addresses that etcd's gRPC resolver finds in FOLDER/hosts/.
package main

import (
	"context"
	"fmt"
	"log"
	"net/url"
	"os"

	clientv3 "go.etcd.io/etcd/client/v3"
	etcdresolver "go.etcd.io/etcd/client/v3/naming/resolver"
	"go.uber.org/zap"
	"google.golang.org/grpc/resolver"
)

// printer takes the place of the gRPC connection that the resolver keeps informed.
type printer struct{ resolver.ClientConn }

func (printer) UpdateState(state resolver.State) error {
	for _, endpoint := range state.Endpoints {
		fmt.Println("resolved", endpoint.Addresses[0].Addr)
	}
	return nil
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	ctx, config := context.Background(), os.Args[1]+"/config/"
	client := must(clientv3.New(clientv3.Config{
		Username: os.Args[2], Password: os.Args[3], Endpoints: os.Args[4:], Logger: zap.NewNop(),
	}))
	hosts := resolver.Target{URL: url.URL{Scheme: "etcd", Path: "/" + os.Args[1] + "/hosts"}}
	must(must(etcdresolver.NewBuilder(client)).Build(hosts, printer{}, resolver.BuildOptions{}))

	must(client.Put(ctx, config+"old", ""))
	must(client.Txn(ctx).Then(
		clientv3.OpPut(config+"a", ""), clientv3.OpPut(config+"b", ""), clientv3.OpDelete(config+"old"),
	).Commit())
	responses := client.Watch(ctx, config, clientv3.WithPrefix())
	fmt.Println("watching")
	for response := range responses {
		for _, event := range must(response.Events, response.Err()) {
			fmt.Println(event.Type, string(event.Kv.Key))
		}
	}
	log.Fatal("the watch was closed")
}
