package v1_test

import (
	"context"
	"fmt"
	"os"

	"github.com/elliptics-registry/elliptics-registry/elliptics"
	"github.com/elliptics-registry/elliptics-registry/elliptics/node"
	"github.com/elliptics-registry/elliptics-registry/v1"
)

// List the tags of an old registry. An embedded node stands in for its servers.
func Example() {
	dir, err := os.MkdirTemp("", "v1-example")
	if err != nil {
		panic(err)
	}
	defer os.RemoveAll(dir)
	server, err := node.OpenDir(dir, []uint32{1}, node.Config{Listen: "127.0.0.1:0", Sync: node.SyncNone})
	if err != nil {
		panic(err)
	}
	defer server.Close()

	ctx := context.Background()
	client, err := elliptics.New(elliptics.Config{Remotes: []string{server.Remote()}})
	if err != nil {
		panic(err)
	}
	defer client.Close()
	if err := client.Settle(ctx); err != nil {
		panic(err)
	}
	// These are the old driver's elliptics_groups and elliptics_namespace.
	store := v1.New(client.NewSession(1).WithNamespace("DOCKER"))

	// The old registry writes this file when a client pushes ubuntu:14.04.
	const id = "511136ea3c5a64f264b78b5433614aec563103b4d4702f3ba7d4d2698e22c158"
	if err := store.Put(ctx, "repositories/library/ubuntu/tag_14.04", []byte(id)); err != nil {
		panic(err)
	}

	repositories, err := store.Repositories(ctx)
	if err != nil {
		panic(err)
	}
	for _, repository := range repositories {
		tags, err := store.Tags(ctx, repository)
		if err != nil {
			panic(err)
		}
		fmt.Println(repository, tags)
	}
	// Output: library/ubuntu [14.04]
}
