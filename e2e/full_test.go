//go:build e2e

package e2e

import (
	"cmp"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/registrytest"
)

// While the embedded node's disk is full, pushes fail with a clear message, pulls still work, and
// no partial data is visible.
func TestDiskFull(t *testing.T) {
	t.Parallel()
	dir := smallDisk(t, 256<<20)
	p := serve(t, "--data", filepath.Join(dir, "data"))
	kept := mustPushBlob(t, p, "kept", content(1, 20<<20))

	_, err := pushBlob(p, "large", content(2, 400<<20))
	require.ErrorContains(t, err, "503")
	require.ErrorContains(t, err, "the storage is full")
	requireBlob(t, p, "kept", kept, 20<<20)
	body := p.api(t).Do(http.MethodGet, "/v2/_catalog", nil).Text()
	require.NotContains(t, body, "large", "a repository without a manifest")

	// Repeat after a restart with the full disk.
	p.stop()
	p = serve(t, "--data", filepath.Join(dir, "data"))
	requireBlob(t, p, "kept", kept, 20<<20)

	// Once the disk has more space, pushes work again.
	require.NoError(t, syscall.Mount("tmpfs", dir, "tmpfs", syscall.MS_REMOUNT, "size=1g"))
	digest := mustPushBlob(t, p, "large", content(2, 200<<20))
	requireBlob(t, p, "large", digest, 200<<20)
}

// filler fills a disk with images of one layer.
type filler struct {
	t       *testing.T
	config  string // the registry's configuration file
	p       *process
	program string // runs the maintenance commands; default elliptics-registry
	layer   int64  // layer size in bytes; default fillerLayer
	seed    int
	pushed  []string // the digests of the pushed images
}

const (
	fillerRepo  = "team/app"
	fillerLayer = 6 << 20
	fillerDisk  = 200 << 20
)

// push pushes an image whose layer no other image shares.
func (f *filler) push() error {
	f.seed++
	source := func(kind byte, size int64) blobSource {
		return blobSource{seed: [32]byte{byte(f.seed), byte(f.seed >> 8), kind}, size: size}.sum()
	}
	layer, config := source(1, cmp.Or(f.layer, fillerLayer)), source(2, 300)
	for _, b := range []blobSource{config, layer} {
		if _, err := f.p.api(f.t).TryExpect(http.StatusCreated, http.MethodPost, "/v2/"+fillerRepo+"/blobs/uploads/?digest="+b.digest, b.content()); err != nil {
			return err
		}
	}
	i := newImage([]blobSource{config, layer}, nil)
	if err := f.p.api(f.t).TryPutManifest(fillerRepo, fmt.Sprint("v", f.seed), registrytest.NewBlob(manifestType, i.manifest)); err != nil {
		return err
	}
	f.pushed = append(f.pushed, i.digest)
	return nil
}

// fill pushes until a push is refused, and returns the number of images.
func (f *filler) fill() int {
	f.t.Helper()
	f.pushed = nil
	return f.fillUp()
}

// fillUp is like fill, but adds to the images that were already pushed.
func (f *filler) fillUp() int {
	f.t.Helper()
	for {
		if err := f.push(); err != nil {
			require.ErrorContains(f.t, err, "503")
			return len(f.pushed)
		}
		require.Less(f.t, len(f.pushed), 2000)
	}
}

func (f *filler) delete() {
	f.t.Helper()
	for _, d := range f.pushed {
		f.p.api(f.t).Expect(http.StatusAccepted, http.MethodDelete, "/v2/"+fillerRepo+"/manifests/"+d, nil)
	}
}

func (f *filler) tool(args ...string) string {
	f.t.Helper()
	return must(f.t, nil, cmp.Or(f.program, "elliptics-registry"), append(args, "--config", f.config)...)
}

// removeAll removes the repository. A very full disk needs several steps, because deleting small
// images at first writes almost as many bytes as the deletion frees.
func (f *filler) removeAll() {
	f.t.Helper()
	for range 10 {
		_, err := command(f.t, nil, "elliptics-registry", "repository", "rm", fillerRepo, "--config", f.config)
		if err != nil {
			require.ErrorContains(f.t, err, "make room with \"garbage-collect --now\", and run the same command again")
		}
		must(f.t, nil, "elliptics-registry", "garbage-collect", "--now", "--config", f.config)
		if err == nil {
			return
		}
	}
	require.Fail(f.t, "the repository cannot be removed")
}

// waysToEmpty are the ways to make room on a full disk.
var waysToEmpty = map[string]func(f *filler){
	"DELETE": func(f *filler) {
		f.delete()
		f.tool("garbage-collect", "--now")
	},
	"repository rm": (*filler).removeAll,
	"purge": func(f *filler) {
		for _, d := range f.pushed {
			f.tool("purge", "--yes", "--keep-shared", fillerRepo+"@"+d)
		}
	},
	"garbage-collect": func(f *filler) { // through a retention rule
		b, err := os.ReadFile(f.config)
		require.NoError(f.t, err)
		rule := "policy: {retention: [{name: newest, repositories: ['**'], tags: ['*'], newest: 1}]}\n"
		require.NoError(f.t, os.WriteFile(f.config+".rule", append(b, rule...), 0o644))
		for range 10 {
			_, err = command(f.t, nil, "elliptics-registry", "garbage-collect", "--now", "--include-expired", "--config", f.config+".rule")
			if err == nil {
				break
			}
			require.ErrorContains(f.t, err, `repeat "garbage-collect --now --include-expired"`)
		}
		require.NoError(f.t, err)
	},
}

// refill fills the disk again, and requires that almost as many images fit as the first time. It
// retries, because the nodes release space gradually.
func (f *filler) refill(first int) {
	f.t.Helper()
	f.pushed = nil
	require.Eventually(f.t, func() bool {
		for len(f.pushed) < 2000 && f.push() == nil {
		}
		return len(f.pushed) >= first*3/4-1
	}, 2*time.Minute, 500*time.Millisecond, "no room was made for %d images", first*3/4-1)
}

// Pushes fill a disk, and the registry is restarted. Each method in waysToEmpty can then empty the
// disk, and the disk can be filled again.
func TestFullDiskIsEmptied(t *testing.T) {
	t.Parallel()
	for name, empty := range waysToEmpty {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := smallDisk(t, fillerDisk)
			f := &filler{t: t, config: writeConfig(t, "embedded: "+filepath.Join(dir, "data"))}
			f.p = serve(t, "--config", f.config)
			first := f.fill()
			require.Greater(t, first, 18, "images of 6 MiB on 200")
			f.p.stop()
			f.p = serve(t, "--config", f.config)
			empty(f)
			f.refill(first)
			f.p.stop()
		})
	}
}

// A small disk can be emptied even if it is full of small images, whose deletion at first takes
// more space than it frees. The test tries each method in waysToEmpty, before and after a restart,
// and on three nodes. It takes 15 minutes and needs E2E_FULL=1. In a normal run,
// engine.TestDiskFullOfSmallRecords and gc.TestFullDiskCanBeEmptied cover this behavior.
func TestFullDiskOfSmallImages(t *testing.T) {
	t.Parallel()
	if os.Getenv("E2E_FULL") != "1" {
		t.Skip("E2E_FULL=1 fills 32 MiB with hundreds of images, again and again")
	}
	const disk, purged = 32 << 20, 50
	for name, empty := range waysToEmpty {
		for _, groups := range []int{1, 3} {
			t.Run(fmt.Sprint(name, ", ", groups), func(t *testing.T) {
				t.Parallel()
				f := &filler{t: t, layer: 60_000}
				dirs, nodes := make([]string, groups), make([]*process, groups)
				run := func(i int, listen string) {
					nodes[i] = runNode(t, "--listen", listen, "--group", fmt.Sprint(i+1), "--data", filepath.Join(dirs[i], "data"))
				}
				remotes, numbers := make([]string, groups), make([]string, groups)
				for i := range dirs {
					dirs[i] = smallDisk(t, disk)
					run(i, "127.0.0.1:0")
					remotes[i], numbers[i] = nodes[i].addr, fmt.Sprint(i+1)
				}
				f.config = writeConfig(t, "nodes: ["+strings.Join(remotes, ", ")+"], groups: ["+strings.Join(numbers, ", ")+"]")
				f.p = serve(t, "--config", f.config)
				for _, restart := range []bool{false, true} {
					f.pushed = nil
					// A node may still be giving back space.
					require.Eventually(t, func() bool { return f.fillUp() > 200 }, time.Minute, 500*time.Millisecond)
					first := len(f.pushed)
					if restart {
						f.p.stop()
						for i := range nodes {
							nodes[i].stop()
							run(i, strings.TrimSuffix(remotes[i], ":2")) // without the address family
						}
						f.p = serve(t, "--config", f.config)
					}
					if name == "purge" { // each purge starts a process, so purge only some images
						// Expect only half of the purged images to fit again, because dead records
						// in segments that are mostly live are not reclaimed yet.
						f.pushed, first = f.pushed[:purged], purged/2
					}
					empty(f)
					f.refill(first)
					f.removeAll()
				}
				f.p.stop()
			})
		}
	}
}

// A full disk gets free space again without an operator: deleted images are removed after their
// grace period, and unfinished uploads are removed even earlier. The test uses a build of the
// program in which an hour lasts one second. The test needs E2E_FULL=1; otherwise
// gc.TestFullDiskCanBeEmptied, gc.TestUnfinishedUploadsMakeRoom, and
// engine.TestFullDiskIsEmptiedAndFilledAgain cover this.
func TestFullDiskEmptiesItself(t *testing.T) {
	t.Parallel()
	if os.Getenv("E2E_FULL") != "1" {
		t.Skip("E2E_FULL=1 waits for days of seconds, which a busy machine can miss")
	}
	dir := smallDisk(t, fillerDisk)
	f := &filler{t: t, config: writeConfig(t, "embedded: "+filepath.Join(dir, "data"))}
	f.p = startProgram(t, hasty, nil, registryLine, "serve", "--listen", "127.0.0.1:0", "--config", f.config)
	first := f.fill()
	f.delete()
	// Garbage collection removes the manifest, then the repository's link to the blob, and then the
	// blob. Each step takes at least a simulated day.
	require.Eventually(t, func() bool { return f.push() == nil }, 5*time.Minute, 5*time.Second, "the space of deleted images is not freed")
	f.refill(first * 2 / 3)
	f.program = hasty // the commands and the registry must use the same time scale
	f.tool("repository", "rm", fillerRepo)
	f.tool("garbage-collect", "--now")

	for i := range 100 { // uploads that are never finished
		u, err := beginUpload(f.p, "left")
		require.NoError(t, err)
		if u.patch(content(byte(i), fillerLayer)) != nil {
			break
		}
	}
	require.Eventually(t, func() bool { return f.push() == nil }, time.Minute, 500*time.Millisecond, "the uploads stay")
	f.p.stop()
}

// One or all of three nodes have a full disk. With E2E_FULL=1, the test tries every method in
// waysToEmpty. TestFullDiskIsEmptied always tries them all, but on a single node.
func TestFullDisksOfACluster(t *testing.T) {
	t.Parallel()
	for name, empty := range waysToEmpty {
		for full, quick := range map[int]string{1: "DELETE", 3: "repository rm"} {
			if os.Getenv("E2E_FULL") != "1" && name != quick {
				continue
			}
			t.Run(fmt.Sprint(name, ", ", full, " of 3 full"), func(t *testing.T) {
				t.Parallel()
				remotes, disks := make([]string, 3), make([]string, 3)
				for i := range remotes {
					disks[i] = t.TempDir()
					if i < full {
						disks[i] = smallDisk(t, fillerDisk)
					}
					remotes[i] = runNode(t, "--listen", "127.0.0.1:0", "--group", fmt.Sprint(i+1), "--data", filepath.Join(disks[i], "data")).addr
				}
				f := &filler{t: t, config: writeConfig(t, "nodes: ["+strings.Join(remotes, ", ")+"], groups: [1, 2, 3]")}
				f.p = serve(t, "--config", f.config)
				first := 0
				if full == 3 {
					first = f.fill()
				} else {
					for range 33 { // the other two nodes accept more than fits on the small disk
						require.NoError(t, f.push())
					}
				}
				before := free(t, disks[0])
				require.Less(t, before, int64(20<<20))
				empty(f)
				if full == 3 {
					f.refill(first)
				} else {
					require.Eventually(t, func() bool { return free(t, disks[0]) > before+100<<20 }, time.Minute, 500*time.Millisecond, "the small disk stays full")
					require.NoError(t, f.push())
				}
				f.p.stop()
			})
		}
	}
}

// free returns how many bytes are free on a file system.
func free(t *testing.T, dir string) int64 {
	t.Helper()
	var st syscall.Statfs_t
	require.NoError(t, syscall.Statfs(dir, &st))
	return int64(st.Bavail) * st.Bsize
}
