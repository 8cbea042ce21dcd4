package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/elliptics-registry/elliptics-registry/benchmarks/http/load"
)

// client transfers the image of a fixture over TLS. In each method, addr is the registry's host and
// port. Only the methods push and pull are timed.
type client interface {
	// prepare makes the image available for a push.
	prepare(ctx context.Context, addr string) error
	push(ctx context.Context, addr string) error
	// removeLocal removes the client's copies of the image, so that a pull downloads the entire
	// image.
	removeLocal(ctx context.Context, addr string) error
	// pull downloads the image and verifies it.
	pull(ctx context.Context, addr string) error
	stop() error
}

const linkRepository, linkTag = "bench/link", "1"

func reference(addr string) string { return addr + "/" + linkRepository + ":" + linkTag }

// loadClient implements the interface client with package load. It transfers all layers
// concurrently over new connections. It needs little CPU time, so its results show the limits of
// the registry rather than those of the client.
type loadClient struct {
	cert     *certificate
	protocol load.Protocol
	image    *load.Image
}

func builtIn(protocol load.Protocol) func(context.Context, *fixture) (client, error) {
	return func(_ context.Context, f *fixture) (client, error) {
		return &loadClient{f.cert, protocol, load.NewImage("link", fixtureLayers, f.size/fixtureLayers)}, nil
	}
}

func (*loadClient) prepare(context.Context, string) error     { return nil }
func (*loadClient) removeLocal(context.Context, string) error { return nil }
func (*loadClient) stop() error                               { return nil }

func (l *loadClient) connect(addr string) *load.Client {
	return load.NewTLSClient("https://"+addr, l.cert.clientConfig(), l.protocol)
}

// eachBlob calls the given function concurrently for all blobs of the image.
func (l *loadClient) eachBlob(do func(*load.Blob) error) error {
	var g errgroup.Group
	for _, b := range append([]*load.Blob{l.image.Config}, l.image.Layers...) {
		g.Go(func() error { return do(b) })
	}
	return g.Wait()
}

func (l *loadClient) push(ctx context.Context, addr string) error {
	c := l.connect(addr)
	defer c.Close()
	if err := l.eachBlob(func(b *load.Blob) error { return c.PushBlob(ctx, linkRepository, b, 0) }); err != nil {
		return err
	}
	return c.PutManifest(ctx, linkRepository, linkTag, l.image)
}

func (l *loadClient) pull(ctx context.Context, addr string) error {
	c := l.connect(addr)
	defer c.Close()
	if err := c.GetManifest(ctx, linkRepository, linkTag, l.image); err != nil {
		return err
	}
	return l.eachBlob(func(b *load.Blob) error { return c.PullBlob(ctx, linkRepository, b) })
}

// program is a client that runs an external program, such as docker or oras, with that program's
// default settings.
type program struct {
	fixture *fixture
	dir     string   // the directory for the client's state
	command []string // the executable and its global flags
	daemon  *process // nil if the client has no daemon

	// pushArgs and pullArgs return the arguments of the commands that push and pull an image
	// reference.
	pushArgs, pullArgs func(ref string) []string
	// prepareArgs returns the commands that the method prepare runs, and forgetArgs returns those
	// that removeLocal runs. Each command is a list of arguments. A nil function means no commands.
	prepareArgs, forgetArgs func(ref string) [][]string
	// configure writes the settings that the client needs to reach the registry at addr. It is nil
	// if the client needs none.
	configure func(addr string) error
}

func newProgram(f *fixture, name string) (*program, error) {
	path, err := exec.LookPath(name)
	if err != nil {
		return nil, fmt.Errorf("%w; install it, or select other rows with -rows", err)
	}
	// Use the system's temporary directory instead of f.dir, because the path of a daemon's Unix
	// socket must be short.
	dir, err := os.MkdirTemp("", name+"-")
	return &program{fixture: f, dir: dir, command: []string{path}}, err
}

func (p *program) in(name string) string { return filepath.Join(p.dir, name) }

// output returns the directory that pulls write to.
func (p *program) output() string { return p.in("pulled") }

func (p *program) run(ctx context.Context, args []string) error {
	cmd := exec.CommandContext(ctx, p.command[0], slices.Concat(p.command[1:], args)...)
	cmd.Dir = p.fixture.layout
	// Use a minimal environment. It hides the user's credentials, and omits proxy settings, which
	// loopback does not need.
	cmd.Env = append(p.fixture.cert.trustEnv(), "HOME="+p.dir, "PATH="+os.Getenv("PATH"))
	if text, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", cmd, err, text[max(0, len(text)-500):])
	}
	return nil
}

func (p *program) runAll(ctx context.Context, commands func(ref string) [][]string, addr string) error {
	if commands == nil {
		return nil
	}
	for _, args := range commands(reference(addr)) {
		if err := p.run(ctx, args); err != nil {
			return err
		}
	}
	return nil
}

func (p *program) prepare(ctx context.Context, addr string) error {
	if p.configure != nil {
		if err := p.configure(addr); err != nil {
			return err
		}
	}
	return p.runAll(ctx, p.prepareArgs, addr)
}

func (p *program) push(ctx context.Context, addr string) error {
	return p.run(ctx, p.pushArgs(reference(addr)))
}

func (p *program) removeLocal(ctx context.Context, addr string) error {
	return errors.Join(os.RemoveAll(p.output()), p.runAll(ctx, p.forgetArgs, addr))
}

func (p *program) pull(ctx context.Context, addr string) error {
	return p.run(ctx, p.pullArgs(reference(addr)))
}

func (p *program) stop() (err error) {
	if p.daemon != nil {
		err = p.daemon.stop()
	}
	return errors.Join(err, os.RemoveAll(p.dir))
}

// startDaemon starts the daemon of a client, and waits until the client can reach the daemon.
func (p *program) startDaemon(ctx context.Context, name string, args ...string) (err error) {
	if p.daemon, err = startProcess(p.dir, name, p.fixture.cert.trustEnv(), name, args...); err != nil {
		return errors.Join(err, p.stop())
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for p.run(ctx, []string{"version"}) != nil {
		select {
		case <-p.daemon.ended:
		case <-ctx.Done():
		case <-time.After(100 * time.Millisecond):
			continue
		}
		return errors.Join(fmt.Errorf("%s does not start; it must run as root:\n%s", name, p.daemon.tail()), p.stop())
	}
	return nil
}

// newORAS returns a client that transfers the layers as the files of an artifact.
func newORAS(_ context.Context, f *fixture) (client, error) {
	p, err := newProgram(f, "oras")
	if err != nil {
		return nil, err
	}
	p.pushArgs = func(ref string) []string { return append([]string{"push", ref}, f.layers...) }
	p.pullArgs = func(ref string) []string { return []string{"pull", "--output", p.output(), ref} }
	return p, nil
}

func newCrane(_ context.Context, f *fixture) (client, error) {
	p, err := newProgram(f, "crane")
	if err != nil {
		return nil, err
	}
	p.pushArgs = func(ref string) []string { return []string{"push", f.layout, ref} }
	p.pullArgs = func(ref string) []string { return []string{"pull", "--format", "oci", ref, p.output()} }
	return p, nil
}

func newSkopeo(_ context.Context, f *fixture) (client, error) {
	p, err := newProgram(f, "skopeo")
	if err != nil {
		return nil, err
	}
	p.command = append(p.command, "--insecure-policy", "copy")
	p.pushArgs = func(ref string) []string { return []string{"oci:" + f.layout, "docker://" + ref} }
	p.pullArgs = func(ref string) []string { return []string{"docker://" + ref, "oci:" + p.output()} }
	return p, nil
}

// newContainerd returns a client that runs ctr with a private containerd daemon. Its pulls do not
// unpack the layers.
func newContainerd(ctx context.Context, f *fixture) (client, error) {
	p, err := newProgram(f, "ctr")
	if err != nil {
		return nil, err
	}
	p.command = append(p.command, "--address", p.in("socket"))
	p.prepareArgs = func(string) [][]string { return [][]string{{"images", "import", "--no-unpack", f.archive}} }
	p.pushArgs = func(ref string) []string {
		return []string{"images", "push", "--hosts-dir", p.in("hosts"), ref, fixtureName}
	}
	p.forgetArgs = func(ref string) [][]string { return [][]string{{"images", "rm", "--sync", ref, fixtureName}} }
	p.pullArgs = func(ref string) []string { return []string{"content", "fetch", "--hosts-dir", p.in("hosts"), ref} }
	p.configure = func(addr string) error { // by default, ctr uses plain HTTP on loopback
		dir := filepath.Join(p.in("hosts"), addr)
		hosts := fmt.Appendf(nil, "server = %[1]q\n[host.%[1]q]\n", "https://"+addr)
		return errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(filepath.Join(dir, "hosts.toml"), hosts, 0o600))
	}
	const config = "version = 2\ndisabled_plugins = [\"io.containerd.grpc.v1.cri\"]\n"
	if err := os.WriteFile(p.in("config.toml"), []byte(config), 0o600); err != nil {
		return nil, errors.Join(err, p.stop())
	}
	return p, p.startDaemon(ctx, "containerd", "--config", p.in("config.toml"), "--root", p.in("root"), "--state", p.in("state"), "--address", p.in("socket"))
}

// newDocker returns a client that runs docker with a private daemon. Docker compresses the layers
// in each push, and unpacks them in each pull.
func newDocker(ctx context.Context, f *fixture) (client, error) {
	p, err := newProgram(f, "docker")
	if err != nil {
		return nil, err
	}
	host := "unix://" + p.in("socket")
	p.command = append(p.command, "--host", host)
	p.prepareArgs = func(ref string) [][]string {
		return [][]string{{"load", "--input", f.archive}, {"tag", fixtureName, ref}}
	}
	p.pushArgs = func(ref string) []string { return []string{"push", ref} }
	p.forgetArgs = func(string) [][]string { return [][]string{{"image", "prune", "--all", "--force"}} }
	p.pullArgs = func(ref string) []string { return []string{"pull", ref} }
	return p, p.startDaemon(ctx, "dockerd", "--host", host, "--data-root", p.in("data"), "--exec-root", p.in("exec"), "--pidfile", p.in("pid"),
		"--iptables=false", "--ip6tables=false", "--bridge=none")
}
