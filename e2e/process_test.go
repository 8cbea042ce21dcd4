//go:build e2e

package e2e

import (
	"bufio"
	"bytes"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/porttest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/secrettest"
)

// process is a running elliptics-registry.
type process struct {
	t    *testing.T
	cmd  *exec.Cmd
	addr string // host:port of a registry, host:port:family of a node
	done chan error

	ready    chan string // receives the address once the process is ready
	replaced atomic.Bool // set if a later process replaced this one, whose log is then less useful

	mu  sync.Mutex
	out bytes.Buffer
}

const (
	startTimeout = 30 * time.Second
	// stopTimeout limits the duration of a shutdown, even with a failing disk. It exceeds the
	// program's own limits: net/http waits 5 s for a connection without a request, and closing the
	// node and its store may take 13 s.
	stopTimeout = 30 * time.Second
)

var (
	registryLine = regexp.MustCompile(`(?:push to|pull from) +(\S+),`)
	nodeLine     = regexp.MustCompile(`elliptics node of groups \S+ at (\S+),`)
)

// serve starts a registry, on a free port unless args include --listen.
func serve(t *testing.T, args ...string) *process {
	t.Helper()
	if !strings.Contains(strings.Join(args, " "), "--listen") {
		args = append(args, "--listen", "127.0.0.1:0")
	}
	return start(t, registryLine, append([]string{"serve"}, args...)...)
}

// runNode starts a standalone node.
func runNode(t *testing.T, args ...string) *process {
	t.Helper()
	return start(t, nodeLine, append([]string{"node"}, args...)...)
}

func start(t *testing.T, ready *regexp.Regexp, args ...string) *process {
	t.Helper()
	return startWith(t, nil, ready, args...)
}

// startWith is like start, with additional environment variables.
func startWith(t *testing.T, env []string, ready *regexp.Regexp, args ...string) *process {
	t.Helper()
	return startProgram(t, "elliptics-registry", env, ready, args...)
}

// startProgram is like startWith, but runs another build of the program.
func startProgram(t *testing.T, name string, env []string, ready *regexp.Regexp, args ...string) *process {
	t.Helper()
	if i := slices.Index(args, "127.0.0.1:0"); i >= 0 {
		args = slices.Clone(args)
		args[i] = "127.0.0.1:" + freePort(t) // a fixed port lets the test restart it at the same address
	}
	cmd := exec.Command(program(t, name), args...)
	cmd.Env = append(os.Environ(), env...)
	p, err := launch(t, ready, cmd)
	require.NoError(t, err)
	return p
}

// launch starts a process and waits until it prints its address. If the process exits first, the
// error contains its output.
func launch(t *testing.T, ready *regexp.Regexp, cmd *exec.Cmd) (*process, error) {
	t.Helper()
	p := begin(t, ready, cmd)
	return p, p.await()
}

// begin is like launch, but does not wait.
func begin(t *testing.T, ready *regexp.Regexp, cmd *exec.Cmd) *process {
	t.Helper()
	p := &process{t: t, cmd: cmd, done: make(chan error, 1), ready: make(chan string, 1)}
	r, w, err := os.Pipe()
	require.NoError(t, err)
	p.cmd.Stdout, p.cmd.Stderr = w, w
	require.NoError(t, p.cmd.Start())
	w.Close()
	go func() {
		defer r.Close()
		lines := bufio.NewReader(r)
		for {
			line, err := lines.ReadString('\n')
			p.mu.Lock()
			p.out.WriteString(line)
			p.mu.Unlock()
			if m := ready.FindStringSubmatch(line); m != nil {
				select {
				case p.ready <- m[1]:
				default:
				}
			}
			if err != nil {
				break
			}
		}
		p.done <- p.cmd.Wait()
	}()
	t.Cleanup(func() {
		p.kill()
		secrettest.CheckLog(t, fmt.Sprint("the output of ", cmd.Args[1:]), p.output())
		if t.Failed() && !p.replaced.Load() {
			t.Logf("%v:\n%s", cmd.Args[1:], tail(p.output(), 8000))
		}
	})
	return p
}

// await waits until the process prints its address.
func (p *process) await() error {
	p.t.Helper()
	select {
	case p.addr = <-p.ready:
	case err := <-p.done:
		p.done <- err
		return fmt.Errorf("%v ended: %w\n%s", p.cmd.Args[1:], err, p.output())
	case <-time.After(startTimeout):
		p.t.Fatalf("%v did not start in %v:\n%s", p.cmd.Args[1:], startTimeout, p.stacks())
	}
	return nil
}

func tail(s string, n int) string { return s[max(0, len(s)-n):] }

func (p *process) output() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.out.String()
}

// requireLog waits for text to appear in the log, which may be written after the response.
func requireLog(t *testing.T, p *process, text string) {
	t.Helper()
	require.Eventually(t, func() bool { return strings.Contains(p.output(), text) }, startTimeout, 10*time.Millisecond, "%q in the log", text)
}

// kill sends SIGKILL, so the process cannot clean up.
func (p *process) kill() {
	_ = p.cmd.Process.Signal(syscall.SIGKILL)
	err := <-p.done
	p.done <- err
}

// stop shuts the process down, and requires a successful exit.
func (p *process) stop() {
	p.t.Helper()
	require.NoError(p.t, p.end(), "%s", p.output())
}

// end shuts the process down, and returns its exit error.
func (p *process) end() error {
	p.t.Helper()
	require.NoError(p.t, p.cmd.Process.Signal(syscall.SIGTERM))
	select {
	case err := <-p.done:
		p.done <- err
		return err
	case <-time.After(stopTimeout):
		p.t.Fatalf("SIGTERM did not end the process in %v:\n%s", stopTimeout, p.stacks())
		return nil
	}
}

// stacks kills a hanging process, and returns its goroutine stacks.
func (p *process) stacks() string {
	_ = p.cmd.Process.Signal(syscall.SIGQUIT)
	select {
	case err := <-p.done:
		p.done <- err
	case <-time.After(stopTimeout):
	}
	return p.output()
}

// peakMemory returns the process's peak resident size in bytes.
func (p *process) peakMemory() int64 {
	p.t.Helper()
	peak := peakMemory(p.cmd.Process.Pid)
	require.Positive(p.t, peak, "no VmHWM in /proc")
	return peak
}

// peakMemory returns a process's peak resident size in bytes, or 0 if it has exited.
func peakMemory(pid int) int64 {
	b, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	for line := range strings.Lines(string(b)) {
		var kib int64
		if n, _ := fmt.Sscanf(line, "VmHWM: %d kB", &kib); n == 1 {
			return kib << 10
		}
	}
	return 0
}

func (p *process) url(path string) string { return "http://" + p.addr + path }

// api returns an anonymous client of the process. See [registrytest.New] for a nil t.
func (p *process) api(t testing.TB) registrytest.Client { return registrytest.New(t, p.url("")) }

// awaitHTTP waits until a GET request for url gets the given status.
func awaitHTTP(t *testing.T, url string, status int) {
	t.Helper()
	require.Eventually(t, func() bool {
		return registrytest.New(t, "").Status(http.MethodGet, url) == status
	}, time.Minute, 50*time.Millisecond, "%s does not return %d", url, status)
}

// freePort returns a port of 127.0.0.1 that stays free even between a kill and a restart.
func freePort(t *testing.T) string {
	t.Helper()
	return strings.TrimPrefix(porttest.Address(t), "127.0.0.1:")
}
