package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/elliptics-registry/elliptics-registry/benchmarks/http/load"
)

// nodesEnv names the environment variable that makes this program run the nodes of a storm. Its
// value is a fleet in JSON. The nodes have their own process, so that their goroutines do not delay
// the probes.
const nodesEnv = "BENCHMARKS_HTTP_NODES"

const (
	stormRepository = "bench/storm"
	stormLayers     = 4
	slowRead        = 10_000 // bytes per second
	stormTimeout    = 10 * time.Minute
)

// fleet describes the clients of a storm.
type fleet struct {
	URL, CertificateFile string
	Login                bool
	NAT                  bool // all nodes connect from the same address
	Nodes, Slow          int
	Layer                int64 // the size of each layer, in bytes
}

// fleetResult is the outcome of the pulls of a storm.
type fleetResult struct {
	Took             time.Duration
	MedianNode       time.Duration // until half of the nodes are done
	SlowestHandshake time.Duration
	failures
}

// failures counts failed operations.
type failures struct {
	Failed int
	First  string // the first error
}

func (f *failures) add(err error) {
	if err == nil {
		return
	}
	if f.Failed == 0 {
		f.First = err.Error()
	}
	f.Failed++
}

func (f fleet) image() *load.Image { return load.NewImage("storm", stormLayers, f.Layer) }

// slowImage returns the image for the slow clients. With the usual size, its layer does not fit in
// the buffers of a socket, so the registry's writes block.
func (f fleet) slowImage() *load.Image { return load.NewImage("slow", 1, stormLayers*f.Layer) }

// client returns a client that asks for a host name, as real nodes do.
func (f fleet) client(url string, cert *certificate) *load.Client {
	conf := cert.clientConfig()
	if conf != nil {
		conf.ServerName = registryName
	}
	return f.clientWith(url, conf)
}

func (f fleet) clientWith(url string, conf *tls.Config) *load.Client {
	c := load.NewNode(url, conf)
	if f.Login {
		c.LogIn()
	}
	return c
}

// spawn runs the fleet in a child process. It calls began when the nodes begin to pull.
func (f fleet) spawn(ctx context.Context, began func()) (result fleetResult, err error) {
	self, err := os.Executable()
	if err != nil {
		return result, err
	}
	job, err := json.Marshal(f)
	if err != nil {
		return result, err
	}
	cmd := exec.CommandContext(ctx, self)
	cmd.Env = append(os.Environ(), nodesEnv+"="+string(job))
	cmd.Stderr = os.Stderr
	out, err := cmd.StdoutPipe()
	if err != nil {
		return result, err
	}
	if err := cmd.Start(); err != nil {
		return result, err
	}
	if _, err = io.ReadFull(out, make([]byte, 1)); err == nil {
		began()
		err = json.NewDecoder(out).Decode(&result)
	}
	return result, errors.Join(err, cmd.Wait())
}

// runNodes runs the fleet and exits, if nodesEnv is set. Otherwise it returns.
func runNodes() {
	job := os.Getenv(nodesEnv)
	if job == "" {
		return
	}
	debug.SetGCPercent(400) // The nodes should leave the processors to the registry.
	var f fleet
	err := json.Unmarshal([]byte(job), &f)
	if err == nil {
		err = f.pull(os.Stdout)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "nodes:", err)
		os.Exit(1)
	}
	os.Exit(0)
}

// pull starts the slow clients, and then all nodes at once. It writes a newline when the nodes
// begin, and a fleetResult in JSON when they are done.
func (f fleet) pull(out io.Writer) error {
	text, err := os.ReadFile(f.CertificateFile)
	if err != nil {
		return err
	}
	cert := &certificate{roots: x509.NewCertPool()}
	cert.roots.AppendCertsFromPEM(text)
	ctx, cancel := context.WithTimeout(context.Background(), stormTimeout)
	defer cancel()
	var mu sync.Mutex
	var result fleetResult
	record := func(err error) {
		mu.Lock()
		defer mu.Unlock()
		result.add(err)
	}
	recordHandshake := func(took time.Duration) {
		mu.Lock()
		defer mu.Unlock()
		result.SlowestHandshake = max(result.SlowestHandshake, took)
	}

	var started, slow, nodes sync.WaitGroup
	image, slowLayer := f.image(), f.slowImage().Layers[0]
	started.Add(f.Slow)
	for range f.Slow {
		slow.Go(func() {
			record(f.client(f.URL, cert).PullSlowly(ctx, stormRepository, slowLayer, slowRead, started.Done))
		})
	}
	started.Wait()
	if _, err := fmt.Fprintln(out); err != nil {
		return err
	}
	began := time.Now()
	var done atomic.Int64
	for i := range f.Nodes {
		nodes.Go(func() {
			c := f.client(f.URL, cert)
			defer c.Close()
			if !f.NAT {
				c.ConnectFrom(net.IPv4(127, 1, byte(i>>8), byte(i)))
			}
			c.OnHandshake(recordHandshake)
			record(c.PullParallel(ctx, stormRepository, tagOf(image), image))
			if done.Add(1) == int64(f.Nodes/2+1) {
				result.MedianNode = time.Since(began)
			}
		})
	}
	nodes.Wait()
	result.Took = time.Since(began)
	cancel()
	slow.Wait()
	mu.Lock() // A handshake can outlast the request that has begun it.
	defer mu.Unlock()
	return json.NewEncoder(out).Encode(result)
}
