package main

import (
	"bytes"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"
)

// driverConfig needs the addresses of the registry and the nodes. An upload's URL is signed with
// the secret.
const driverConfig = `version: 0.1
log: {level: error, accesslog: {disabled: true}}
http: {addr: %q, secret: fixture}
storage:
  delete: {enabled: true}
  maintenance: {uploadpurging: {enabled: false}}
  elliptics: {nodes: %q, groups: [1, 2, 3], netthreadnum: 1, namespace: FIXTURE}
` + authConfig

// writeDriver lets CNCF Distribution fill three groups through the storage driver. Their nodes are
// in the directories node1 to node3 below dir. A collection is interrupted, group 3 misses most
// pushes, and the registry is killed.
func writeDriver(program, dir string) Contents {
	addresses := freeAddresses(4)
	address, nodes := addresses[0], addresses[1:]
	start := func(group int) (stop func()) {
		return startNode(program, filepath.Join(dir, fmt.Sprint("node", group)), nodes[group-1], group, 0x00)
	}
	defer start(1)()
	defer start(2)()
	stopThird := start(3)

	w := &writer{first: true, base: "http://" + address}
	serve := func() *exec.Cmd {
		cmd := startDistribution(dir, "serve", address, nodes)
		awaitListener(address)
		w.awaitStatus("/v2/_catalog", http.StatusOK)
		return cmd
	}
	registry := serve()
	w.image("library/hello", "1.0", "hello")
	w.found.Condemned = digestOf([]byte("condemned"))
	w.upload("library/hello", "condemned", w.found.Condemned)
	stopDistribution(registry, syscall.SIGTERM)
	interruptCollection(dir, nodes, w.found.Condemned)

	registry = serve()
	w.image("library/hello", "1.0", "hello")
	stopThird()
	w.push()
	time.Sleep(5 * time.Second) // The missed writes are marked in the background.
	stopDistribution(registry, syscall.SIGKILL)
	return w.found
}

// startDistribution runs a command of the program of examples/distribution, which the variable
// DISTRIBUTION names.
func startDistribution(dir, command, address string, nodes []string) *exec.Cmd {
	distribution, err := exec.LookPath(os.Getenv("DISTRIBUTION"))
	if err != nil {
		log.Fatal("set DISTRIBUTION to the absolute path of the program of examples/distribution")
	}
	configure(dir, fmt.Sprintf(driverConfig, address, strings.Join(nodes, " ")))
	cmd := exec.Command(distribution, command, "registry.yml")
	cmd.Dir, cmd.Stderr = dir, os.Stderr
	cmd.Env = append(os.Environ(), "OTEL_TRACES_EXPORTER=none")
	check(cmd.Start())
	return cmd
}

func stopDistribution(cmd *exec.Cmd, signal os.Signal) {
	check(cmd.Process.Signal(signal))
	_ = cmd.Wait() // It reports the signal.
}

// interruptCollection kills a collection between its two writes of a blob's record. The first one
// condemns the blob, and the second one would delete it.
func interruptCollection(dir string, nodes []string, blob string) {
	name := []byte(strings.TrimPrefix(blob, "sha256:") + "/data")
	var relays []string
	var held sync.WaitGroup
	for _, node := range nodes {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		check(err)
		defer l.Close()
		relays = append(relays, l.Addr().String())
		held.Go(func() { relayUntilSecond(l, node, name) })
	}
	collection := startDistribution(dir, "garbage-collect", "127.0.0.1:0", relays)
	deadline := time.AfterFunc(time.Minute, func() { log.Fatal("the collection has not written the blob twice") })
	held.Wait()
	deadline.Stop()
	stopDistribution(collection, syscall.SIGKILL)
}

// relayUntilSecond relays one connection to a node, up to the second request that contains name.
func relayUntilSecond(l net.Listener, node string, name []byte) {
	client, err := l.Accept()
	check(err)
	server, err := net.Dial("tcp", node)
	check(err)
	go func() { _, _ = io.Copy(client, server) }()
	requests := make([]byte, 1<<20)
	for seen := 0; ; {
		n, err := client.Read(requests)
		check(err)
		if bytes.Contains(requests[:n], name) {
			seen++
		}
		if seen == 2 {
			return
		}
		_, err = server.Write(requests[:n])
		check(err)
	}
}
