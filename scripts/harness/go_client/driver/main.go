// etcd's Go client under faults. scripts/bench/client_faults/drivers describes what a driver does.
package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const interval = 500 * time.Millisecond

var (
	background = context.Background()
	key        = os.Getenv("KEY")

	ttlSeconds    = flag.Int64("ttl", 10, "the TTL of the leases, in seconds")
	timeout       = flag.Duration("timeout", 5*time.Second, "the deadline of each request")
	requireLeader = flag.Bool("require-leader", false, "renew the leases with WithRequireLeader")
)

type driver struct {
	*clientv3.Client
	number int
}

func must[T any](result T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return result
}

func connect(url string) *clientv3.Client {
	config := clientv3.Config{Endpoints: []string{url}}
	if password := os.Getenv("PASSWORD"); password != "" {
		config.Username, config.Password = "root", password
		config.TLS = must(transport.TLSInfo{TrustedCAFile: os.Getenv("CA_FILE")}.ClientConfig())
	}
	return must(clientv3.New(config))
}

func (d driver) follow(watch clientv3.WatchChan) {
	var err error
	for response := range watch {
		err = response.Err()
		for _, event := range response.Events {
			fmt.Println(d.number, "event", event.Kv.Version)
		}
	}
	fmt.Println(d.number, "watch-ended", err)
}

func (d driver) holdLease() {
	lease := must(d.Grant(background, *ttlSeconds)).ID
	must(d.Put(background, fmt.Sprintf("%s/%d", key, d.number), "x", clientv3.WithLease(lease)))
	ctx := background
	if *requireLeader {
		ctx = clientv3.WithRequireLeader(ctx)
	}
	renewals := must(d.KeepAlive(ctx, lease))
	<-renewals
	go func() {
		for range renewals {
		}
		fmt.Println(d.number, "lease-lost")
	}()
}

func (d driver) request(name string, operation clientv3.Op) {
	ctx, cancel := context.WithTimeout(background, *timeout)
	defer cancel()
	fmt.Println(d.number, "request", name)
	if _, err := d.Do(ctx, operation); err != nil {
		fmt.Println(d.number, "failed", name, err)
		return
	}
	fmt.Println(d.number, "ok", name)
}

func (d driver) run() {
	go d.follow(d.Watch(clientv3.WithRequireLeader(background), key))
	fmt.Println(d.number, "ready")
	must(io.ReadAll(os.Stdin))
	d.holdLease()
	// Only now, so that both streams start on this client's member.
	d.SetEndpoints(flag.Args()...)
	fmt.Println(d.number, "leased")
	for {
		d.request("put", clientv3.OpPut(key, "x"))
		d.request("get", clientv3.OpGet(key))
		time.Sleep(interval)
	}
}

func main() {
	flag.Parse()
	for number, url := range flag.Args() {
		go driver{connect(url), number}.run()
	}
	select {}
}
