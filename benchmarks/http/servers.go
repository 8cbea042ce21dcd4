package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/elliptics-registry/elliptics-registry/benchmarks/http/load"
	"github.com/elliptics-registry/elliptics-registry/benchmarks/http/memory"
)

// kind is a registry in the comparison.
type kind struct {
	name string
	// start starts it with an empty directory, or with its existing data.
	start func(ctx context.Context, dir string) (*server, error)
}

// server is a running registry.
type server struct {
	url       string
	processes []*process // none if started by others
}

// running returns a server for a registry that is already running.
func running(name, url string) kind {
	return kind{name, func(context.Context, string) (*server, error) { return &server{url: url}, nil }}
}

// ours is this project's registry, with more sections in its configuration. For one
// group it uses an embedded node in the same process, for several groups a separate node
// process per group.
func ours(name, binary string, groups int, more ...string) kind {
	return kind{name, func(ctx context.Context, dir string) (*server, error) {
		s := &server{}
		var storage string
		if groups == 1 {
			storage = "    embedded: " + filepath.Join(dir, "data") + "\n    sync: always\n"
		} else {
			var nodes, numbers []string
			for g := 1; g <= groups; g++ {
				addr, err := freeAddress()
				if err != nil {
					return nil, errors.Join(err, s.stop())
				}
				group := fmt.Sprint(g)
				p, err := startProcess(dir, "node-"+group, nil, binary, "node", "--group", group, "--sync", "always",
					"--data", filepath.Join(dir, "node-"+group), "--listen", addr)
				if err != nil {
					return nil, errors.Join(err, s.stop())
				}
				s.processes = append(s.processes, p)
				nodes, numbers = append(nodes, addr+":2"), append(numbers, group)
			}
			storage = "    nodes: [" + strings.Join(nodes, ", ") + "]\n    groups: [" + strings.Join(numbers, ", ") + "]\n"
		}
		err := s.serve(ctx, dir, "elliptics:\n"+storage+strings.Join(more, ""), nil, binary, "serve", "--config")
		return s, err
	}}
}

// distribution is CNCF Distribution with its unmodified filesystem driver, and with more
// sections in its configuration. Like its image, it sends no traces and keeps descriptors of
// blobs in memory.
func distribution(binary string, more ...string) kind {
	return kind{"filesystem", func(ctx context.Context, dir string) (*server, error) {
		s := &server{}
		err := s.serve(ctx, dir, "filesystem:\n    rootdirectory: "+filepath.Join(dir, "data")+"\n  cache: {blobdescriptor: inmemory}\n"+strings.Join(more, ""),
			[]string{"OTEL_TRACES_EXPORTER=none"}, binary, "serve")
		return s, err
	}}
}

// zot is zot with its local storage. It syncs files, as this project's registry does.
func zot(binary string) kind {
	return kind{"zot", func(ctx context.Context, dir string) (*server, error) {
		s := &server{}
		err := s.listen(ctx, dir, func(addr string) (*process, error) {
			host, port, err := net.SplitHostPort(addr)
			if err != nil {
				return nil, err
			}
			config, err := json.Marshal(map[string]any{
				"distSpecVersion": "1.1.1",
				"storage":         map[string]any{"rootDirectory": filepath.Join(dir, "data"), "commit": true},
				"http":            map[string]any{"address": host, "port": port},
				"log":             map[string]any{"level": "error"},
			})
			if err != nil {
				return nil, err
			}
			file := filepath.Join(dir, "zot.json")
			if err := os.WriteFile(file, config, 0o600); err != nil {
				return nil, err
			}
			return startProcess(dir, "zot", nil, binary, "serve", file)
		})
		return s, err
	}}
}

// ceiling is the name of the in-memory registry.
const ceiling = "memory"

// inMemory runs this program as an in-memory registry.
func inMemory() (kind, error) {
	self, err := os.Executable()
	return kind{ceiling, func(ctx context.Context, dir string) (*server, error) {
		s := &server{}
		err := s.listen(ctx, dir, func(addr string) (*process, error) {
			return startProcess(dir, ceiling, []string{memoryEnv + "=" + addr}, self)
		})
		return s, err
	}}, err
}

// memoryEnv is an environment variable with an address. If it is set, this
// program runs as an in-memory registry at that address.
const memoryEnv = "BENCHMARKS_HTTP_MEMORY"

// serveMemory runs the in-memory registry if memoryEnv is set. Otherwise it
// returns.
func serveMemory() {
	if addr := os.Getenv(memoryEnv); addr != "" {
		fmt.Fprintln(os.Stderr, http.ListenAndServe(addr, memory.New()))
		os.Exit(1)
	}
}

const configuration = `version: 0.1
log: {level: warn, accesslog: {disabled: true}}
http: {addr: %q, secret: benchmark}
storage:
  delete: {enabled: true}
  %s`

// serve starts a registry with a configuration in Distribution's format as its
// last argument.
func (s *server) serve(ctx context.Context, dir, storage string, env []string, binary string, args ...string) error {
	return s.listen(ctx, dir, func(addr string) (*process, error) {
		config := filepath.Join(dir, "config.yml")
		if err := os.WriteFile(config, fmt.Appendf(nil, configuration, addr, storage), 0o600); err != nil {
			return nil, err
		}
		return startProcess(dir, "registry", env, binary, append(args, config)...)
	})
}

// listen starts a registry at a free address and waits for it.
func (s *server) listen(ctx context.Context, dir string, start func(addr string) (*process, error)) error {
	addr, err := freeAddress()
	if err != nil {
		return errors.Join(err, s.stop())
	}
	p, err := start(addr)
	if err != nil {
		return errors.Join(err, s.stop())
	}
	s.url, s.processes = "http://"+addr, append(s.processes, p)
	if err := p.await(ctx, s.url); err != nil {
		return errors.Join(err, s.stop())
	}
	return nil
}

// await waits until the process serves a registry at a URL.
func (p *process) await(ctx context.Context, url string) error {
	const patience = 30 * time.Second
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	c := load.NewClient(url)
	defer c.Close()
	none := load.NewBlob("none", 1)
	for {
		// /v2/ does not check the storage, whose nodes may still be starting.
		_, err := c.HasBlob(ctx, "bench/none", none)
		if err == nil {
			return nil
		}
		select {
		case <-p.ended:
			return fmt.Errorf("%s ended:\n%s", p.cmd, p.tail())
		case <-ctx.Done():
			return fmt.Errorf("%s: no registry after %v: %w\n%s", p.cmd, patience, err, p.tail())
		case <-time.After(20 * time.Millisecond):
		}
	}
}

// stop stops the started processes, the registry before its nodes.
func (s *server) stop() error {
	var errs []error
	for i := len(s.processes) - 1; i >= 0; i-- {
		errs = append(errs, s.processes[i].stop())
	}
	s.processes = nil
	return errors.Join(errs...)
}

// Ports are taken in turn from below the ephemeral range, since members of a cluster connect to each other
// before all of them listen.
const firstPort, ports = 20000, 12000

var (
	portOffset = rand.Int64N(ports)
	portsTaken atomic.Int64
)

// freeAddress returns an unused address. If another process takes it first, the
// server fails to start.
func freeAddress() (addr string, err error) {
	for range 100 {
		addr = fmt.Sprint("127.0.0.1:", firstPort+(portOffset+portsTaken.Add(1))%ports)
		var l net.Listener
		if l, err = net.Listen("tcp4", addr); err == nil {
			return addr, l.Close()
		}
	}
	return "", err
}

// process is a child process of this program.
type process struct {
	cmd   *exec.Cmd
	log   string
	ended chan struct{}
}

func startProcess(dir, name string, env []string, binary string, args ...string) (*process, error) {
	p := &process{cmd: exec.Command(binary, args...), log: filepath.Join(dir, name+".log"), ended: make(chan struct{})}
	log, err := os.OpenFile(p.log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}
	defer log.Close()
	p.cmd.Stdout, p.cmd.Stderr = log, log
	p.cmd.Env = append(os.Environ(), env...)
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // keeps Ctrl-C from reaching the child, which this program stops
	if err := p.cmd.Start(); err != nil {
		return nil, err
	}
	go func() {
		_ = p.cmd.Wait() // the log has the exit status
		close(p.ended)
	}()
	return p, nil
}

func (p *process) stop() error {
	const patience = 30 * time.Second
	_ = p.cmd.Process.Signal(syscall.SIGTERM)
	select {
	case <-p.ended:
		return nil
	case <-time.After(patience):
		_ = p.cmd.Process.Kill()
		<-p.ended
		return fmt.Errorf("%s did not end in %v:\n%s", p.cmd, patience, p.tail())
	}
}

// tail returns the end of the log of the process.
func (p *process) tail() string {
	const limit = 2000
	b, _ := os.ReadFile(p.log)
	return string(bytes.TrimSpace(b[max(0, len(b)-limit):]))
}
