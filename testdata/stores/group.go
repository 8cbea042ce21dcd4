package main

import (
	"encoding/json"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
)

// writeGroup fills a single Elliptics group, whose nodes are in the directories node1 and node2
// below dir, and stops it when it is balanced.
func writeGroup(program, dir string) Contents {
	upstream, stopUpstream := mirrored(program)
	defer stopUpstream()
	addresses := freeAddresses(2)
	defer startNode(program, filepath.Join(dir, "node1"), addresses[0], 1, 0x00)()
	defer startNode(program, filepath.Join(dir, "node2"), addresses[1], 1, 0x80)()

	storage := fmt.Sprintf("nodes: %q, groups: [1], checktimeout: 1", strings.Join(addresses, " "))
	text := strings.NewReplacer("embedded: data", storage, pullConfig, "", followConfig, "", bucketConfig, "").Replace(config)
	configure(dir, strings.ReplaceAll(text, nobody, upstream.base))
	w := new(writer)
	w.found.Histories = make(map[string]json.RawMessage)
	stop := w.start(program, dir)
	w.awaitReady()
	w.cleanUp()
	w.push()
	w.recordHistories(program, dir)
	output(program, dir, "merge", "--config", "registry.yml")
	stop()
	configure(dir, text)
	return w.found
}

// startNode runs a node until stop is called. position is the first byte of its id on the ring.
func startNode(program, dir, address string, group int, position byte) (stop func()) {
	id := [64]byte{position}
	backend := filepath.Join(dir, fmt.Sprint("group-", group))
	check(os.MkdirAll(backend, 0o700))
	check(os.WriteFile(filepath.Join(backend, "ids"), id[:], 0o600))
	cmd := exec.Command(program, "node", "--data", dir, "--listen", address, "--group", fmt.Sprint(group))
	cmd.Stderr = os.Stderr
	check(cmd.Start())
	awaitListener(address)
	return func() {
		check(cmd.Process.Signal(syscall.SIGTERM))
		check(cmd.Wait())
	}
}

func awaitListener(address string) {
	await(func() error {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			return err
		}
		return conn.Close()
	})
}
