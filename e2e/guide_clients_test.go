//go:build e2e

package e2e

import (
	"context"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

// startDaemon runs a command on the laptop, and waits until the command probe succeeds.
func (r *guideReader) startDaemon(daemon, probe string) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	words := slices.Concat(r.laptop.in, []string{"env", "-i", "PATH=/usr/sbin:/usr/bin", "sh", "-c", "exec " + daemon + " >> /run/daemons.log 2>&1"})
	cmd := exec.CommandContext(ctx, words[0], words[1:]...)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = startTimeout
	stop = sync.OnceFunc(func() {
		cancel()
		_ = cmd.Wait()
	})
	r.t.Cleanup(stop)
	require.NoError(r.t, cmd.Start())
	r.onLaptop("timeout 60 sh -c 'until " + probe + " > /dev/null 2>&1; do sleep 0.5; done' || { tail /run/daemons.log; false; }")
	return stop
}

// The clients of a newer Debian follow the guide, with no trust or setting that it omits.
func TestCurrentClients(t *testing.T) {
	system := os.Getenv("E2E_CLIENTS")
	if system == "" {
		t.Skip(`run ".ci/run current-clients"`)
	}
	if !isolated(t, "ELLIPTICS_DIST="+dist(t)) {
		return
	}
	r := installServer(t, system)
	r.onLaptop(`mount -t cgroup2 cgroup2 /sys/fs/cgroup
for dir in /var/lib/{docker,containerd}; do mount --mkdir -t tmpfs tmpfs $dir; done
mkdir -p /etc/docker; echo '{"features": {"containerd-snapshotter": true}}' > /etc/docker/daemon.json`)
	const dockerd = "dockerd --containerd /run/containerd/containerd.sock --bridge none --iptables=false --ip6tables=false"
	r.startDaemon("containerd", "ctr version")
	stopDocker := r.startDaemon(dockerd, "docker version")
	require.Contains(t, r.onLaptop("! docker login -u alice "+publicName), "unknown authority")
	r.follow(goLivePage, "trust")
	require.Equal(t, "restart docker\n", r.onLaptop("cat /run/systemctl"))
	stopDocker()
	r.startDaemon(dockerd, "docker version")
	r.pushAndSetRules()
	r.server.appendTo(packagedConfig, markedBlock(t, spacePage, "rules"))
	r.follow(spacePage, "reload")

	const app, registry = publicName + "/team/app", " https://" + publicName + " "
	const forget = "docker system prune --all --force; docker buildx prune --all --force"
	digestOf := func(image string) string {
		return r.onLaptop("docker buildx imagetools inspect " + image + " | grep ^Digest:")
	}
	r.laptop.appendTo("/root/Dockerfile", "FROM --platform=$BUILDPLATFORM "+publicName+"/public/my-image:1 AS base\n"+
		"FROM scratch\nCOPY --from=base data base\nCOPY data data\n")
	r.onLaptop(forget)
	r.follow(recipesPage, "build")
	r.onLaptop(forget)
	require.Contains(t, r.follow(recipesPage, "build"), "CACHED")
	require.Contains(t, r.onLaptop("elliptics-registry ls"+registry+"team/app:buildcache --json"), `"build cache"`)
	r.follow(recipesPage, "release")
	release := digestOf(app + ":v1.0.0")

	// A wrong push cannot replace the release, and "undelete" takes all of it back.
	r.onLaptop("echo wrong > data; docker build --provenance=true -t " + app + ":main .; docker push " + app + ":main")
	require.NotEqual(t, release, digestOf(app+":main"))
	require.Regexp(t, "403|immutable", r.onLaptop("! "+markedCommands(t, recipesPage, "release")))
	r.onLaptop("elliptics-registry undelete" + registry + "team/app:main")
	require.Equal(t, release, digestOf(app+":main"))

	// buildx 0.13 needs the detour of limits.md to promote to an immutable tag.
	const promoted = publicName + "/team/prod/app:v1.0.0"
	source := app + ":v1.0.0"
	if strings.Contains(r.onLaptop("docker buildx version"), "0.13.") {
		require.Contains(t, r.onLaptop("! docker buildx imagetools create -t "+publicName+"/team/prod/app:v1.0.1 "+source), "403")
		const candidate = publicName + "/team/prod/app:candidate"
		r.onLaptop("docker buildx imagetools create -t " + candidate + " " + source)
		source = candidate
	}
	r.onLaptop("docker buildx imagetools create -t " + promoted + " " + source)
	require.Equal(t, release, digestOf(promoted))

	r.follow(spacePage, "free")
	r.onServer("elliptics-registry garbage-collect --now; elliptics-registry fsck")
	const ctrLogin = " --user 'alice:s3cr3t of alice' "
	for _, image := range []string{app + ":v1.0.0", promoted} {
		r.onLaptop(forget + "; docker pull " + image + "; podman pull --arch arm64 " + image)
		r.onLaptop("ctr images pull --platform linux/amd64 --platform linux/arm64" + ctrLogin + image)
		require.Contains(t, r.onLaptop("docker buildx imagetools inspect --format '{{json .Provenance}}' "+image), "buildType")
	}
	r.onLaptop("podman push " + promoted + " " + app + ":v1-podman")
	r.onLaptop("ctr content fetch --all-platforms" + ctrLogin + promoted + "; ctr images push" + ctrLogin + app + ":v1-ctr " + promoted)
	require.Equal(t, release, digestOf(app+":v1-ctr"))
	require.Contains(t, r.onServer("elliptics-registry status"), "No problems")
}
