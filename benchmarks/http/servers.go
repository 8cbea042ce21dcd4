package main

import (
	"bytes"
	"cmp"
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

// kind describes one of the registries that are compared, and how to start it.
type kind struct {
	name string
	// start starts the registry. It returns errors.ErrUnsupported if the registry cannot run with
	// the setup.
	start func(ctx context.Context, with setup) (*server, error)
}

func names(kinds []kind) (all []string) {
	for _, k := range kinds {
		all = append(all, k.name)
	}
	return all
}

// setup describes how a registry runs in one measurement.
type setup struct {
	dir      string       // the data directory, which is empty or holds the data of an earlier run
	cert     *certificate // the TLS certificate that the registry serves; nil for plain HTTP
	users    string       // the htpasswd file with load.User; "" if clients need no login
	upstream string       // URL of the registry to cache; "" for none
	// upstreamCert is the TLS certificate of upstream, or nil for plain HTTP.
	upstreamCert *certificate
	// checksEveryTag makes a cache ask upstream about each tag that a client resolves. Repository
	// names must then begin with upstreamName, and zot needs its sync extension.
	checksEveryTag bool
	// rules holds further sections for the configuration of this project's registry, which then
	// also writes an audit log. Other registries ignore it.
	rules string
}

// server is a running registry.
type server struct {
	url       string
	program   string                                // the executable if the function ours has started the registry, and otherwise ""
	config    string                                // the configuration file of the process that serves url
	processes []*process                            // empty if this program has not started the registry
	relays    []*relay                              // count the requests to the storage; usually empty
	term      func(context.Context) (uint64, error) // returns the Raft term; nil without a cluster
	// shared is true if several measurements reuse the processes, so that the method stop leaves
	// them running. See the function reuse.
	shared bool

	startTimeout time.Duration // how long to wait for the registry to respond; 0 means 30 seconds
}

// addr returns the host and port of the registry.
func (s *server) addr() string {
	_, addr, _ := strings.Cut(s.url, "://")
	return addr
}

// running returns the kind of a registry that is already running.
func running(name, url string) kind {
	return kind{name, func(_ context.Context, with setup) (*server, error) {
		if with.cert != nil {
			return nil, errors.ErrUnsupported
		}
		return &server{url: url}, nil
	}}
}

// ours describes how to start this project's registry with the given number of Elliptics groups. A
// single group uses an embedded node. If there are several groups, each gets its own node process.
func ours(name, binary string, groups int) kind {
	return kind{name, func(ctx context.Context, with setup) (*server, error) {
		s := &server{program: binary}
		storage := "    embedded: " + filepath.Join(with.dir, "data") + "\n    sync: always\n"
		if groups > 1 {
			var nodes, numbers []string
			for g := 1; g <= groups; g++ {
				group := fmt.Sprint(g)
				addr, err := s.startNode(with, binary, group)
				if err != nil {
					return nil, errors.Join(err, s.stop())
				}
				nodes, numbers = append(nodes, addr+":2"), append(numbers, group)
			}
			storage = "    nodes: [" + strings.Join(nodes, ", ") + "]\n    groups: [" + strings.Join(numbers, ", ") + "]\n"
		}
		if with.checksEveryTag { // The section "proxy" has no key for this.
			storage += fmt.Sprintf("mirror: {registries: [{name: %s, url: %q, check: 0s}]}\n", upstreamName, with.upstream)
			with.upstream = ""
		}
		var env []string
		if with.rules != "" {
			env = []string{"REGISTRY_LOG_AUDIT=" + filepath.Join(with.dir, "audit.log")}
		}
		return s, s.serve(ctx, with, "elliptics:\n"+storage+with.rules, env, binary, "serve", "--config")
	}}
}

// startNode starts the Elliptics node of a group, and returns its address.
func (s *server) startNode(with setup, binary, group string) (string, error) {
	addr, err := freeAddress()
	if err != nil {
		return "", err
	}
	p, err := startProcess(with.dir, "node-"+group, nil, binary, "node", "--group", group, "--sync", "always",
		"--data", filepath.Join(with.dir, "node-"+group), "--listen", addr)
	if err != nil {
		return "", err
	}
	s.processes = append(s.processes, p)
	return addr, nil
}

// distribution describes how to start CNCF Distribution with its unmodified filesystem driver.
func distribution(binary string) kind {
	return kind{"filesystem", func(ctx context.Context, with setup) (*server, error) {
		s := &server{}
		return s, s.serveDistribution(ctx, with, "filesystem:\n    rootdirectory: "+filepath.Join(with.dir, "data")+"\n", binary)
	}}
}

// serveDistribution starts Distribution with the given section for its driver. Tracing is off and
// blob descriptors are cached in memory, as in Distribution's official container image.
func (s *server) serveDistribution(ctx context.Context, with setup, storage, binary string) error {
	env := []string{"OTEL_TRACES_EXPORTER=none", "AWS_EC2_METADATA_DISABLED=true"}
	return s.serve(ctx, with, storage+"  cache: {blobdescriptor: inmemory}\n", env, binary, "serve")
}

// zotCheckTimeout is how long zot waits for upstream before it serves a cached tag. It equals the
// default of this project's registry, and needs zot 2.1.24.
const zotCheckTimeout = "5s"

// zot describes how to start the zot registry with local storage. For a fair comparison, zot is
// configured to fsync its files, as this project's registry does.
func zot(binary string) kind {
	return kind{"zot", func(ctx context.Context, with setup) (*server, error) {
		cannotCache := with.upstream != "" && !with.checksEveryTag
		if cannotCache {
			return nil, errors.ErrUnsupported
		}
		s := &server{}
		return s, s.listen(ctx, with.cert, func(addr string) (*process, error) {
			host, port, err := net.SplitHostPort(addr)
			if err != nil {
				return nil, err
			}
			listener := map[string]any{"address": host, "port": port, "compat": []string{"docker2s2"}}
			if with.cert != nil {
				listener["tls"] = map[string]any{"cert": with.cert.file, "key": with.cert.keyFile}
			}
			if with.users != "" {
				listener["auth"] = map[string]any{"htpasswd": map[string]any{"path": with.users}}
			}
			settings := map[string]any{
				"distSpecVersion": "1.1.1",
				"storage":         map[string]any{"rootDirectory": filepath.Join(with.dir, "data"), "commit": true},
				"http":            listener,
				"log":             map[string]any{"level": "error"},
			}
			if with.upstream != "" {
				listener["writeTimeout"] = transferTimeout.String() // A streamed layer is one response.
				upstream := map[string]any{"urls": []string{with.upstream}, "onDemand": true, "stream": true, "manifestCheckTimeout": zotCheckTimeout}
				settings["extensions"] = map[string]any{"sync": map[string]any{"registries": []any{upstream}}}
			}
			config, err := json.Marshal(settings)
			if err != nil {
				return nil, err
			}
			file := filepath.Join(with.dir, "zot.json")
			if err := os.WriteFile(file, config, 0o600); err != nil {
				return nil, err
			}
			return startProcess(with.dir, "zot", with.upstreamCert.trustEnv(), binary, "serve", file)
		})
	}}
}

// ceiling is the name of the in-memory registry, whose speed is the upper limit for the others.
const ceiling = "memory"

// inMemory describes how to start the in-memory registry. The benchmark runs that registry by
// starting its own executable as a child process (see memoryEnv).
func inMemory() (kind, error) {
	self, err := os.Executable()
	return kind{ceiling, func(ctx context.Context, with setup) (*server, error) {
		if with.upstream != "" || with.users != "" {
			return nil, errors.ErrUnsupported
		}
		s := &server{}
		return s, s.listen(ctx, with.cert, func(addr string) (*process, error) {
			var args []string
			if with.cert != nil {
				args = []string{with.cert.file, with.cert.keyFile}
			}
			return startProcess(with.dir, ceiling, []string{memoryEnv + "=" + addr}, self, args...)
		})
	}}, err
}

// memoryEnv names the environment variable that makes this program run as the in-memory registry
// instead of the benchmark. Its value is the address to listen on. To serve TLS, pass the
// certificate file and the key file as the two command-line arguments.
const memoryEnv = "BENCHMARKS_HTTP_MEMORY"

// serveMemory runs the in-memory registry if memoryEnv is set. Otherwise it returns.
func serveMemory() {
	addr := os.Getenv(memoryEnv)
	switch {
	case addr == "":
		return
	case len(os.Args) == 3:
		fmt.Fprintln(os.Stderr, http.ListenAndServeTLS(addr, os.Args[1], os.Args[2], memory.New()))
	default:
		fmt.Fprintln(os.Stderr, http.ListenAndServe(addr, memory.New()))
	}
	os.Exit(1)
}

// configuration returns a configuration file in Distribution's format.
func (s setup) configuration(addr, driverSection string) []byte {
	var tls, proxy, auth string
	if s.cert != nil {
		tls = fmt.Sprintf(", tls: {certificate: %q, key: %q}", s.cert.file, s.cert.keyFile)
	}
	if s.upstream != "" {
		proxy = fmt.Sprintf("proxy: {remoteurl: %q}\n", s.upstream)
	}
	if s.users != "" {
		auth = fmt.Sprintf("auth: {htpasswd: {realm: benchmark, path: %q}}\n", s.users)
	}
	return fmt.Appendf(nil, `version: 0.1
log: {level: warn, accesslog: {disabled: true}}
http: {addr: %q, secret: benchmark%s}
storage:
  delete: {enabled: true}
  %s%s%s`, addr, tls, driverSection, proxy, auth)
}

// serve writes a configuration file, and starts the registry binary with args followed by the path
// of that file.
func (s *server) serve(ctx context.Context, with setup, storage string, env []string, binary string, args ...string) error {
	return s.listen(ctx, with.cert, func(addr string) (*process, error) {
		s.config = filepath.Join(with.dir, "config.yml")
		if err := os.WriteFile(s.config, with.configuration(addr, storage), 0o600); err != nil {
			return nil, err
		}
		return startProcess(with.dir, "registry", append(env, cmp.Or(with.upstreamCert, with.cert).trustEnv()...), binary, append(args, s.config)...)
	})
}

// listen starts a registry at a free address and waits for it. cert is nil for plain HTTP.
func (s *server) listen(ctx context.Context, cert *certificate, start func(addr string) (*process, error)) error {
	addr, err := freeAddress()
	if err != nil {
		return errors.Join(err, s.stop())
	}
	p, err := start(addr)
	if err != nil {
		return errors.Join(err, s.stop())
	}
	s.url, s.processes = "http://"+addr, append(s.processes, p)
	if cert != nil {
		s.url = "https://" + addr
	}
	if err := p.await(ctx, s.url, cert, s.startTimeout); err != nil {
		return errors.Join(err, s.stop())
	}
	return nil
}

// await waits until the process serves a registry at a URL. A timeout of 0 selects the default.
func (p *process) await(ctx context.Context, url string, cert *certificate, timeout time.Duration) error {
	timeout = cmp.Or(timeout, 30*time.Second)
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	c := load.NewTLSClient(url, cert.clientConfig(), load.HTTP1)
	defer c.Close()
	none := load.NewBlob("none", 1)
	for {
		// Request a blob, because /v2/ does not check the storage, whose nodes may still be
		// starting.
		_, err := c.HasBlob(ctx, "bench/none", none)
		if err == nil {
			return nil
		}
		if refused, ok := errors.AsType[*load.StatusError](err); ok && refused.Status == http.StatusUnauthorized {
			c.LogIn()
		}
		select {
		case <-p.ended:
			return fmt.Errorf("%s exited:\n%s", p.cmd, p.tail())
		case <-ctx.Done():
			return fmt.Errorf("%s: the registry did not respond within %v: %w\n%s", p.cmd, timeout, err, p.tail())
		case <-time.After(20 * time.Millisecond):
		}
	}
}

// stop stops the processes that this program has started. It stops the registry before the
// registry's nodes.
func (s *server) stop() error {
	if s.shared {
		return nil
	}
	var errs []error
	for i := len(s.processes) - 1; i >= 0; i-- {
		errs = append(errs, s.processes[i].stop())
	}
	for _, r := range s.relays {
		errs = append(errs, r.listener.Close())
	}
	s.processes = nil
	s.relays = nil
	return errors.Join(errs...)
}

// firstPort is the start of the port range from which freeAddress picks, and ports is the size of
// that range. The range lies below the ephemeral ports. Otherwise, an outgoing connection of one
// cluster member could take the port of a member that does not listen yet.
const firstPort, ports = 20000, 12000

var (
	portOffset = rand.Int64N(ports)
	portsTaken atomic.Int64
)

// freeAddress returns an unused address for a server. The address is not reserved, so the server
// fails to start if another process takes the address first.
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
	// Without a state directory, a registry leaves no marker that would refuse a later, empty
	// store.
	p.cmd.Env = append(append(os.Environ(), "XDG_STATE_HOME="+os.DevNull), env...)
	// Give the child its own process group, so that Ctrl-C does not reach it. This program stops
	// the child itself.
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := p.cmd.Start(); err != nil {
		return nil, err
	}
	go func() {
		_ = p.cmd.Wait() // p.cmd.ProcessState keeps the exit status
		close(p.ended)
	}()
	return p, nil
}

func (p *process) stop() error {
	const timeout = 30 * time.Second
	_ = p.cmd.Process.Signal(syscall.SIGTERM)
	select {
	case <-p.ended:
		return nil
	case <-time.After(timeout):
		_ = p.cmd.Process.Kill()
		<-p.ended
		return fmt.Errorf("%s did not exit within %v:\n%s", p.cmd, timeout, p.tail())
	}
}

// tail returns the end of the log of the process.
func (p *process) tail() string {
	const limit = 2000
	b, _ := os.ReadFile(p.log)
	return string(bytes.TrimSpace(b[max(0, len(b)-limit):]))
}
