// Starts the image in its argument as one member, with a data directory, and as a cluster.
package main

import (
	"context"
	"log"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/testcontainers/testcontainers-go"
	"github.com/testcontainers/testcontainers-go/modules/etcd"
)

func main() {
	for _, option := range []testcontainers.ContainerCustomizer{
		etcd.WithAdditionalArgs(), etcd.WithDataDir(), etcd.WithNodes("etcd-1", "etcd-2", "etcd-3"),
	} {
		write(option)
	}
}

func write(option testcontainers.ContainerCustomizer) {
	ctx := context.Background()
	container, err := etcd.Run(ctx, os.Args[1], option)
	defer testcontainers.TerminateContainer(container)
	check(err)
	url, err := container.ClientEndpoint(ctx)
	check(err)
	// The module does not wait for the server, because etcd's client does.
	for range 300 {
		response, err := http.Post(url+"/v3/kv/put", "application/json", strings.NewReader(`{"key": "YQ=="}`))
		if err == nil && response.StatusCode == http.StatusOK {
			return
		}
		time.Sleep(200 * time.Millisecond)
	}
	log.Panic("no write has succeeded")
}

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}
