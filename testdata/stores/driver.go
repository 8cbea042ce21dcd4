package main

import (
	"fmt"
	"log"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
)

// driverConfig needs the addresses of the registry and the node. An upload's URL is signed with the
// secret.
const driverConfig = `version: 0.1
log: {level: error, accesslog: {disabled: true}}
http: {addr: %q, secret: fixture}
storage:
  delete: {enabled: true}
  maintenance: {uploadpurging: {enabled: false}}
  elliptics: {nodes: %q, groups: [1], namespace: FIXTURE}
` + authConfig

// writeDriver lets CNCF Distribution fill the node in dir/node1 through the storage driver. The
// variable DISTRIBUTION names the program of examples/distribution.
func writeDriver(program, dir string) Contents {
	distribution, err := exec.LookPath(os.Getenv("DISTRIBUTION"))
	if err != nil {
		log.Fatal("set DISTRIBUTION to the absolute path of the program of examples/distribution")
	}
	addresses := freeAddresses(2)
	defer startNode(program, filepath.Join(dir, "node1"), addresses[1], 0x00)()
	configure(dir, fmt.Sprintf(driverConfig, addresses[0], addresses[1]))
	cmd := exec.Command(distribution, "serve", "registry.yml")
	cmd.Dir, cmd.Stderr = dir, os.Stderr
	cmd.Env = append(os.Environ(), "OTEL_TRACES_EXPORTER=none")
	check(cmd.Start())
	awaitListener(addresses[0])

	w := &writer{first: true, base: "http://" + addresses[0]}
	w.awaitStatus("/v2/_catalog", http.StatusOK)
	w.push()
	check(cmd.Process.Signal(syscall.SIGTERM))
	_ = cmd.Wait() // Distribution does not handle the signal.
	return w.found
}
