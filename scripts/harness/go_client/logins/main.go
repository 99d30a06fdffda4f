// Runs services that log in with passwords and stay registered, for scripts/bench/logins.py.
//
//	logins [FLAGS] ENDPOINT...
//
// The program prints "ready" once all have started. For each line of input, it prints how many leases
// were lost and how many watches have ended since the last line, and how many services have no lease.
package main

import (
	"bufio"
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

var leasesLost, watchesEnded, unregistered atomic.Int64

func main() {
	services := flag.Int("services", 1, "the number of services")
	users := flag.Int("users", 1, "the number of users, whose names and passwords are service0 and so on")
	ttl := flag.Int64("ttl", 10, "the TTL of the leases, in seconds")
	flag.Parse()
	for number := range *services {
		user := fmt.Sprint("service", number%*users)
		client, err := clientv3.New(clientv3.Config{
			Endpoints: flag.Args(), Username: user, Password: user,
			DialTimeout: time.Minute, Logger: zap.NewNop(),
		})
		if err != nil {
			log.Fatal(err)
		}
		group := fmt.Sprintf("services/%d/", number/10)
		events := client.Watch(context.Background(), group, clientv3.WithPrefix())
		go func() {
			for range events {
			}
			watchesEnded.Add(1)
		}()
		unregistered.Add(1)
		go func() {
			for ; ; time.Sleep(time.Second) {
				register(client, fmt.Sprint(group, number), *ttl)
			}
		}()
	}
	fmt.Println("ready")
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		fmt.Println(leasesLost.Swap(0), watchesEnded.Swap(0), unregistered.Load())
	}
}

// register stores a key with a new lease, and returns when that fails or the lease is lost.
func register(client *clientv3.Client, key string, ttl int64) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	lease, err := client.Grant(ctx, ttl)
	if err != nil {
		return
	}
	if _, err = client.Put(ctx, key, "192.0.2.1:8080", clientv3.WithLease(lease.ID)); err != nil {
		return
	}
	renewals, err := client.KeepAlive(context.Background(), lease.ID)
	if err != nil {
		log.Fatal(err)
	}
	unregistered.Add(-1)
	for range renewals {
	}
	unregistered.Add(1)
	leasesLost.Add(1)
}
