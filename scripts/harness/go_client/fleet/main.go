// Runs services that register themselves and then change nothing, for scripts/bench/fleet.py.
//
//	fleet [FLAGS] ENDPOINT...
//
// Each service has its own client, a lease, a key, and a watch on its group of ten. The program
// prints "ready" once all have registered, and the number of lost leases after its input is closed.
package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

var leasesLost atomic.Int64

func main() {
	var files transport.TLSInfo
	flag.StringVar(&files.TrustedCAFile, "cacert", "", "the CA certificate")
	flag.StringVar(&files.CertFile, "cert", "", "the client certificate")
	flag.StringVar(&files.KeyFile, "key", "", "the client's private key")
	services := flag.Int("services", 1, "the number of services")
	ttl := flag.Int64("ttl", 10, "the TTL of the leases, in seconds")
	ramp := flag.Duration("ramp", 0, "the period over which the services start")
	flag.Parse()
	config := clientv3.Config{Endpoints: flag.Args(), Logger: zap.NewNop()}
	if !files.Empty() {
		config.TLS = must(files.ClientConfig())
	}

	setup := time.AfterFunc(*ramp+time.Minute, func() { log.Fatal("registration timed out") })
	var registrations sync.WaitGroup
	// On a slow machine, unlimited registrations would queue for longer than their leases last.
	slots := make(chan struct{}, 50)
	for number := range *services {
		registrations.Go(func() {
			time.Sleep(*ramp / time.Duration(*services) * time.Duration(number))
			slots <- struct{}{}
			register(must(clientv3.New(config)), number, *ttl)
			<-slots
		})
	}
	registrations.Wait()
	setup.Stop()
	fmt.Println("ready")
	must(io.ReadAll(os.Stdin))
	fmt.Println(leasesLost.Load())
}

// register starts a service, which keeps running in the background.
func register(client *clientv3.Client, number int, ttl int64) {
	ctx := context.Background()
	lease := must(client.Grant(ctx, ttl)).ID
	renewals := must(client.KeepAlive(ctx, lease))
	go func() {
		drain(renewals)
		leasesLost.Add(1)
	}()
	group := fmt.Sprintf("fleet/%d/%d/", os.Getpid(), number/10)
	must(client.Put(ctx, fmt.Sprint(group, number), "192.0.2.1:8080", clientv3.WithLease(lease)))
	go drain(client.Watch(ctx, group, clientv3.WithPrefix()))
}

func drain[T any](channel <-chan T) {
	for range channel {
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
