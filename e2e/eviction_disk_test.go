//go:build e2e

package e2e

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// evictionDisk returns the size in bytes of the disks that the tests fill ten times. E2E_EVICTION
// sets it in MiB.
func evictionDisk(t *testing.T) int {
	return int(mebibytes(t, "E2E_EVICTION", 64))
}

// layerLoad pushes images with evictable layers, and pulls earlier ones. It retries each push.
type layerLoad struct {
	*bucketBed
	stop func()

	mu      sync.Mutex
	images  []taggedImage
	bytes   int
	refused int // attempts that got 503
	lastErr error
}

func (b *bucketBed) startLayerLoad(maxLayer int) *layerLoad {
	ctx, cancel := context.WithCancel(b.t.Context())
	var clients sync.WaitGroup
	l := &layerLoad{bucketBed: b, stop: func() { cancel(); clients.Wait() }}
	b.t.Cleanup(l.stop)
	for client := range 2 {
		clients.Go(func() {
			for n := 0; ctx.Err() == nil; n++ {
				i := newTaggedImage(fmt.Sprint("load/app", n%4), fmt.Sprintf("%d-%d", client, n), int64(1<<20+1+rand.IntN(maxLayer-1<<20)))
				for !l.push(i) && ctx.Err() == nil {
					time.Sleep(250 * time.Millisecond)
				}
				if images := l.acknowledged(); n%4 == 0 && len(images) > 0 {
					status := images[rand.IntN(len(images))].pullLayer(b.t, l.anyAddress(), "")
					assert.Contains(b.t, []int{http.StatusOK, http.StatusServiceUnavailable, brokenOff}, status)
				}
			}
		})
	}
	return l
}

func (l *layerLoad) anyAddress() string { return l.machines[rand.IntN(len(l.machines))].listen }

func (l *layerLoad) push(i taggedImage) (acknowledged bool) {
	err := i.pushMissing(l.anyAddress())
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.lastErr = err; err == nil {
		l.images, l.bytes = append(l.images, i), l.bytes+int(i.layer().size)
		return true
	}
	if strings.Contains(err.Error(), ": 503 ") {
		l.refused++
	} else {
		assert.NotRegexp(l.t, `: [45]\d\d `, err.Error())
	}
	return false
}

func (l *layerLoad) acknowledged() []taggedImage {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clip(l.images)
}

// awaitBytes waits until the acknowledged layers have a total size, for as long as they grow.
func (l *layerLoad) awaitBytes(total int) {
	l.t.Helper()
	for last, progress := 0, time.Now(); ; time.Sleep(20 * time.Millisecond) {
		l.mu.Lock()
		images, bytes, refused, err := len(l.images), l.bytes, l.refused, l.lastErr
		l.mu.Unlock()
		if bytes >= total {
			l.log("%d images with %d MiB are acknowledged; %d attempts got 503", images, bytes>>20, refused)
			return
		}
		if bytes > last {
			last, progress = bytes, time.Now()
		}
		if time.Since(progress) > 90*time.Second {
			status, _ := l.tool(0, "bucket", "status")
			require.FailNow(l.t, "pushes have stopped", "after %d MiB: %v\n%s", bytes>>20, err, status)
		}
	}
}

// checkTenDisks pushes ten times the size of a disk while faults occur, and then pulls everything.
// No command helps the registry to free space.
func checkTenDisks(t *testing.T, b *bucketBed, disk int) {
	b.startAll()
	load := b.startLayerLoad(disk / 16)
	load.awaitBytes(3 * disk)
	b.kill(0, b.machines[0])
	load.awaitBytes(4 * disk)
	b.disturb(2*time.Second, linkState{cut: true}, b.s3.link)
	load.awaitBytes(6 * disk)
	last := b.machines[len(b.machines)-1]
	if last.kill(); b.names != nil {
		files, err := filepath.Glob(filepath.Join(last.data, "*"))
		require.NoError(t, err)
		for _, file := range files {
			require.NoError(t, os.RemoveAll(file))
		}
	}
	if b.start(last); b.names != nil {
		b.awaitComplete()
	}
	load.awaitBytes(10 * disk)
	load.stop()

	for n, i := range load.acknowledged() {
		requireImages(t, b.machines[n%len(b.machines)].process, i)
	}
	for _, m := range b.machines {
		if !assert.Eventually(t, func() bool { return free(t, m.data) > int64(disk/3) }, commandTimeout, 100*time.Millisecond) {
			status, _ := b.tool(0, "bucket", "status")
			require.FailNow(t, m.name+" frees no space", "%d bytes are free, and its cache has %d\n%s", free(t, m.data), cachedBytes(m), status)
		}
		b.log("%s uses %d of %d MiB", m.name, (int64(disk)-free(t, m.data))>>20, disk>>20)
		require.NotContains(t, m.output(), "quarantined")
	}
	b.run("bucket", "sync")
	b.run("fsck")
}

func TestEvictionHoldsTenDisks(t *testing.T) {
	t.Parallel()
	disk := evictionDisk(t)
	checkTenDisks(t, newBucketServer(t, startMinIO(t), disk, fmt.Sprint(disk/4)), disk)
}

func TestEvictionHoldsTenDisksInCluster(t *testing.T) {
	t.Parallel()
	disk := evictionDisk(t)
	checkTenDisks(t, newBucketCluster(t, startMinIO(t), [3]int{disk, disk, disk}, fmt.Sprint(disk/4)), disk)
}

// cachedBytes returns the size of a machine's cache of evicted layers.
func cachedBytes(m *machine) (total int64) {
	files, _ := os.ReadDir(filepath.Join(m.data, "bucket-cache"))
	for _, file := range files {
		if info, err := file.Info(); err == nil {
			total += info.Size()
		}
	}
	return total
}

// If bucket.local exceeds the disk, layers and the cache give way when the disk is nearly full.
// Only layers that the bucket lacks can fill the disk.
func TestEvictionOnFullDisk(t *testing.T) {
	t.Parallel()
	const disk = 64 << 20
	b := newBucketServer(t, startGarage(t), disk, "1GiB")
	b.startAll()
	m := b.machines[0]
	var images []taggedImage
	next := func() taggedImage {
		images = append(images, newTaggedImage("shop/app", fmt.Sprint(len(images)), layerSize))
		return images[len(images)-1]
	}
	for range 3 * disk / 2 / layerSize {
		next().awaitPush(t, m.listen)
	}
	// These pulls would fill the disk if the cache kept every layer.
	requireImages(t, m.process, images...)
	require.Eventually(t, func() bool { return free(t, m.data) > disk/8 }, commandTimeout, 100*time.Millisecond, "the disk stays full")

	// The cache gets room when another program frees space, and gives way to pushes.
	resize(t, filepath.Dir(m.data), disk+6*layerSize)
	for end := time.Now().Add(startTimeout); cachedBytes(m) == 0; time.Sleep(100 * time.Millisecond) {
		require.True(t, time.Now().Before(end), "the cache stays empty")
		requireImages(t, m.process, images[1:4]...)
	}

	b.s3.link.set(linkState{cut: true})
	// The cache gives up only the missing space, so a refused push may fit on a later attempt.
	for i, end := next(), time.Now().Add(startTimeout); ; {
		require.Less(t, len(images), 3*disk/layerSize, "the disk does not fill")
		err := i.pushMissing(m.listen)
		if err == nil {
			i = next()
			continue
		}
		require.ErrorContains(t, err, "503 Service Unavailable")
		if cachedBytes(m) == 0 {
			break
		}
		require.True(t, time.Now().Before(end), "the cache keeps %d bytes, and %d are free: %v", cachedBytes(m), free(t, m.data), err)
		time.Sleep(250 * time.Millisecond)
	}
	requireImages(t, m.process, images[len(images)-2])
	require.Equal(t, http.StatusServiceUnavailable, images[0].pullLayer(t, m.listen, ""))

	// Even a registry that starts on the full disk recovers without help.
	m.kill()
	b.s3.link.set(linkState{})
	b.startAll()
	images[len(images)-1].awaitPush(t, m.listen)
	for range disk / 2 / layerSize {
		next().awaitPush(t, m.listen)
	}
	requireImages(t, m.process, images...)
}

// A cluster evicts for its fullest disk, whichever machine does the evicting.
func TestEvictionForFullestDisk(t *testing.T) {
	t.Parallel()
	const disk = 64 << 20
	b := newBucketCluster(t, startGarage(t), [3]int{roomyDisk, roomyDisk, disk}, "1GiB")
	small := b.machines[2]
	b.startAll()
	b.awaitStatus("eviction has begun", func(s bucketStatus) bool { return s.Evicts })
	require.Contains(t, b.run("cluster", "status", "--json"), `"evicts":true`)
	small.stop()
	b.awaitStatus("a large machine holds the lease", func(s bucketStatus) bool { return s.State == "in sync" })
	b.start(small)
	b.awaitComplete()
	images := b.pushImages("shop/app", 3*disk/2/layerSize)
	b.awaitEvicted(len(images) - disk/layerSize)
	require.Eventually(t, func() bool { return free(t, small.data) > disk/8 }, commandTimeout, 100*time.Millisecond, "the disk stays full")
	b.awaitComplete()
	requireImages(t, small.process, images...)
}

// resize changes the size of a smallDisk, in bytes.
func resize(t *testing.T, dir string, size int) {
	require.NoError(t, syscall.Mount("tmpfs", dir, "tmpfs", syscall.MS_REMOUNT, fmt.Sprint("size=", size)))
}
