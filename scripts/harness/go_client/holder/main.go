// Holds a lease and a watch with etcd's client, for tests that replace the server.
//
//	holder URL
//
// It writes the key "held" with its lease, and then prints each value of that key and each renewal.
// It exits with an error as soon as it loses the lease or the watch.
package main

import (
	"context"
	"fmt"
	"log"
	"os"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const ttlSeconds = 45

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	ctx := context.Background()
	client := must(clientv3.New(clientv3.Config{Endpoints: os.Args[1:], Logger: zap.NewNop()}))
	lease := must(client.Grant(ctx, ttlSeconds)).ID
	renewals := must(client.KeepAlive(ctx, lease))
	changes := client.Watch(ctx, "held")
	must(client.Put(ctx, "held", "first", clientv3.WithLease(lease)))
	for {
		select {
		case renewal := <-renewals:
			if renewal == nil {
				log.Fatal("the lease is lost")
			}
			fmt.Println("renewed by", renewal.ResponseHeader.ClusterId)
		case change, isOpen := <-changes:
			if !isOpen || change.Err() != nil {
				log.Fatal("the watch is lost: ", change.Err())
			}
			for _, event := range change.Events {
				fmt.Println(event.Type, string(event.Kv.Value))
			}
		}
	}
}
