// Takes locks and campaigns with etcd's concurrency package, for the fault tests in scripts/soak.
//
//	contender FLAG... NAME...
//
// It runs until its input is closed. Each holder writes the fenced key with its own lease, and prints
// the recipe, its key, the revision of the write, and whether its fencing condition was true.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
)

const (
	ttlSeconds = 5
	deadline   = 2 * time.Second
)

var fencedKey = flag.String("fenced-key", "", "the key that holders write")

func main() {
	config := clientv3.Config{DialTimeout: deadline, Logger: zap.NewNop()}
	var files transport.TLSInfo
	var routes []string
	flag.Func("endpoints", "starts a contender with these URLs; can be repeated", func(urls string) error {
		routes = append(routes, urls)
		return nil
	})
	flag.StringVar(&config.Username, "user", "", "the user to log in as")
	flag.StringVar(&config.Password, "password", "", "the user's password")
	flag.StringVar(&files.TrustedCAFile, "cacert", "", "the CA's certificate")
	flag.StringVar(&files.CertFile, "cert", "", "the client's certificate")
	flag.StringVar(&files.KeyFile, "key", "", "the client's key")
	flag.Parse()
	if !files.Empty() {
		var err error
		if config.TLS, err = files.ClientConfig(); err != nil {
			panic(err)
		}
	}
	running, stop := context.WithCancel(context.Background())
	var workers sync.WaitGroup
	for _, urls := range routes {
		own := config
		own.Endpoints = strings.Split(urls, ",")
		workers.Go(func() { contend(running, own, flag.Args()) })
	}
	io.Copy(io.Discard, os.Stdin)
	stop()
	workers.Wait()
}

func pause(mean time.Duration) {
	time.Sleep(rand.N(2 * mean))
}

func contend(running context.Context, config clientv3.Config, names []string) {
	for running.Err() == nil {
		client, err := clientv3.New(config)
		if err != nil {
			pause(100 * time.Millisecond)
			continue
		}
		for running.Err() == nil {
			useSession(running, client, names)
		}
		client.Close()
	}
}

// useSession makes attempts with one lease until one fails, because its cleanup may have failed too.
func useSession(running context.Context, client *clientv3.Client, names []string) {
	ctx, cancel := context.WithTimeout(running, deadline)
	defer cancel()
	lease, err := client.Grant(ctx, ttlSeconds)
	if err != nil {
		pause(100 * time.Millisecond)
		return
	}
	defer revoke(client, lease.ID)
	session, err := concurrency.NewSession(client, concurrency.WithLease(lease.ID))
	if err != nil {
		return
	}
	defer session.Orphan()
	for err == nil && running.Err() == nil {
		pause(250 * time.Millisecond)
		attempt := []func(context.Context, *concurrency.Session, string) error{lock, campaign}[rand.N(2)]
		ctx, cancel := context.WithTimeout(running, rand.N(deadline))
		err = attempt(ctx, session, names[rand.N(len(names))])
		cancel()
	}
}

func lock(ctx context.Context, session *concurrency.Session, name string) error {
	mutex := concurrency.NewMutex(session, name)
	if err := mutex.Lock(ctx); err != nil {
		return err
	}
	hold(ctx, session, "Mutex", mutex.Key(), mutex.IsOwner())
	return mutex.Unlock(ctx)
}

func campaign(ctx context.Context, session *concurrency.Session, name string) error {
	election := concurrency.NewElection(session, name)
	if err := election.Campaign(ctx, ""); err != nil {
		return err
	}
	isLeader := clientv3.Compare(clientv3.CreateRevision(election.Key()), "=", election.Rev())
	hold(ctx, session, "Election", election.Key(), isLeader)
	return election.Resign(ctx)
}

func hold(ctx context.Context, session *concurrency.Session, recipe, key string, fence clientv3.Cmp) {
	write := func() {
		put := clientv3.OpPut(*fencedKey, "", clientv3.WithLease(session.Lease()))
		response, err := session.Client().Txn(ctx).If(fence).Then(put).Else(put).Commit()
		if err == nil {
			fmt.Println(recipe, key, response.Header.Revision, response.Succeeded)
		}
	}
	write()
	pause(30 * time.Millisecond)
	write()
}

// revoke returns once the lease is gone.
func revoke(client *clientv3.Client, lease clientv3.LeaseID) {
	for {
		ctx, cancel := context.WithTimeout(context.Background(), deadline)
		_, err := client.Revoke(ctx, lease)
		cancel()
		if err == nil || errors.Is(err, rpctypes.ErrLeaseNotFound) {
			return
		}
		pause(100 * time.Millisecond)
	}
}
