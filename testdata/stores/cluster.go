package main

import (
	"encoding/json"
	"fmt"
	"log"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"time"
)

const clusterSize = 3

// writeCluster fills a cluster whose members are in the directories reg1, reg2, and reg3 below dir,
// and stops it when all members are in sync.
func writeCluster(program, dir string) Contents {
	upstream, stopUpstream := mirrored(program)
	defer stopUpstream()
	source := startSource(program, dir)
	defer source.stop()
	bucket := startBucket()
	defer bucket.Close()
	check(os.WriteFile(filepath.Join(dir, "cluster.secret"), output(program, dir, "cluster", "secret"), 0o600))

	var (
		addresses     = freeAddresses(clusterSize)
		dirs, configs [clusterSize]string
		members       [clusterSize]writer
		stops         [clusterSize]func()
		wg            sync.WaitGroup
	)
	for i, address := range addresses {
		storage := fmt.Sprintf(`embedded: data, cluster: ["%s"], clusterlisten: %q, secret: ../cluster.secret`, strings.Join(addresses, `", "`), address)
		dirs[i] = filepath.Join(dir, fmt.Sprint("reg", i+1))
		configs[i] = strings.Replace(config, "embedded: data", storage, 1)
		check(os.Mkdir(dirs[i], 0o700))
		configure(dirs[i], whileFilling(configs[i], upstream, source, bucket))
		wg.Go(func() { stops[i] = members[i].start(program, dirs[i]) })
	}
	wg.Wait()
	waitUntilInSync(program, dirs[0])
	// Restart each member, so that the cluster's history has several leaders.
	for i := range members {
		stops[i]()
		stops[i] = members[i].start(program, dirs[i])
		waitUntilInSync(program, dirs[0])
	}
	members[0].fill(program, dirs[0], upstream, source, bucket)
	stops[0]()
	addOldTrail(program, dirs[0])
	stops[0] = members[0].start(program, dirs[0])
	waitUntilInSync(program, dirs[0])
	members[0].recordPages()
	members[0].recordTrail(dirs[0], 3)
	waitUntilInSync(program, dirs[0])
	for _, stop := range stops {
		wg.Go(stop)
	}
	wg.Wait()
	bucket.save(dir)
	for i := range dirs {
		configure(dirs[i], configs[i])
	}
	return members[0].found
}

// freeAddresses returns n different loopback addresses on which nothing listens.
func freeAddresses(n int) (addresses []string) {
	for range n {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		check(err)
		defer l.Close()
		addresses = append(addresses, l.Addr().String())
	}
	return addresses
}

// waitUntilInSync waits until every member is a voter that has all chunks and has applied the same
// log entries. It queries the member in dir.
func waitUntilInSync(program, dir string) {
	var out []byte
	for deadline := time.Now().Add(2 * time.Minute); time.Now().Before(deadline); time.Sleep(time.Second) {
		cmd := exec.Command(program, "cluster", "status", "--json", "--config", "registry.yml")
		cmd.Dir = dir
		out, _ = cmd.CombinedOutput() // fails until the cluster has formed
		var status struct {
			Machines []struct {
				Votes, Complete bool
				Applied         uint64
				Missed          []string
			}
		}
		inSync := json.Unmarshal(out, &status) == nil && len(status.Machines) == clusterSize
		for _, m := range status.Machines {
			inSync = inSync && m.Votes && m.Complete && len(m.Missed) == 0 && m.Applied == status.Machines[0].Applied
		}
		if inSync {
			return
		}
	}
	log.Fatalf("the cluster is not in sync: %s", out)
}
