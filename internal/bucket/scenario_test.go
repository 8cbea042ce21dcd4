package bucket_test

import (
	"context"
	"io"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/bucket"
	"github.com/elliptics-registry/elliptics-registry/internal/bucket/layout"
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/s3"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
)

// scenario is the simulation with one registry and without random faults, for tests of a single
// case.
type scenario struct {
	*sim
	r *simRegistry
	p *simProcess
}

func newScenario(t *testing.T) scenario {
	s := newSim(t, 1)
	disk := s.newDisk()
	disk.mayWrite = true
	r := s.start(disk)
	return scenario{s, r, r.processes[0]}
}

func (c scenario) requireSync() {
	c.t.Helper()
	status, err := c.sync(c.r)
	require.NoError(c.t, err)
	require.Equal(c.t, bucket.StateInSync, status.State, status.Advice())
}

// hookedClient calls a function before some kinds of requests, which fail if the function does.
type hookedClient struct {
	s3.Client
	url    string
	before func(request string) error
}

func (h hookedClient) String() string { return h.url }

func (h hookedClient) Get(ctx context.Context, key string, offset, length int64) (io.ReadCloser, int64, error) {
	if err := h.before("GET " + key); err != nil {
		return nil, 0, err
	}
	return h.Client.Get(ctx, key, offset, length)
}

func (h hookedClient) Put(ctx context.Context, key string, content []byte) error {
	if err := h.before("PUT " + key); err != nil {
		return err
	}
	return h.Client.Put(ctx, key, content)
}

func (h hookedClient) Delete(ctx context.Context, key string) error {
	if err := h.before("DELETE " + key); err != nil {
		return err
	}
	return h.Client.Delete(ctx, key)
}

func (h hookedClient) List(ctx context.Context, prefix string, f func(s3.Object) error) error {
	if err := h.before("LIST " + prefix); err != nil {
		return err
	}
	return h.Client.List(ctx, prefix, f)
}

func (h hookedClient) PutPart(ctx context.Context, u s3.Upload, number int, content []byte) (string, error) {
	if err := h.before("PART " + strconv.Itoa(number)); err != nil {
		return "", err
	}
	return h.Client.PutPart(ctx, u, number, content)
}

// process starts another backup process for the registry. Its requests pass through a hookedClient.
func (c scenario) process(url string, before func(request string) error) *bucket.Process {
	b := layout.New(hookedClient{simClient{c.sim, nil}, url, before})
	b.Parallel = 1
	backup := bucket.New(c.r.clients, b, bucket.Options{History: simHistory, Now: c.clock})
	backup.SetSizes(simUploadPart, 3)
	return bucket.NewProcess(backup)
}

// failing returns a hook that fails the requests with the given prefix.
func failing(prefix string) func(string) error {
	return func(request string) error {
		if strings.HasPrefix(request, prefix) {
			return errInjected
		}
		return nil
	}
}

func TestInterruptedUploadResumes(t *testing.T) {
	c := newScenario(t)
	ctx := c.begin("upload", c.p)
	c.push(c.r, "app", c.images[0], "latest") // Its layer has three parts.
	interrupted := c.process(c.checker.String(), failing("PART 3"))
	_, err := interrupted.Round(ctx, true)
	require.NoError(t, err)
	require.True(t, interrupted.Upload(ctx, true))
	require.Len(t, c.bucket.uploads, 1)
	for _, u := range c.bucket.uploads {
		require.Len(t, u.parts, 2)
		u.parts[2] = []byte("a part with other content is sent again")
	}

	var sent []string
	status := settle(ctx, t, c.process(c.checker.String(), func(request string) error {
		if strings.HasPrefix(request, "PART") {
			sent = append(sent, request)
		}
		return nil
	}))
	require.Equal(t, bucket.StateInSync, status.State)
	require.Equal(t, []string{"PART 2", "PART 3"}, sent)
	require.Empty(t, c.bucket.uploads)
	c.compare(c.r, c.history().Entries[0].Name, c.r.log[len(c.r.log)-1:], false)
}

// Another registry may use a prefix below this one.
func TestSweepKeepsTheUploadsOfOthers(t *testing.T) {
	c := newScenario(t)
	own := layout.BlobKey(c.images[0].needs[0], "0")
	for _, key := range []string{own, "probes/0/aborted", "staging/" + own} {
		_, err := c.checker.StartUpload(t.Context(), key)
		require.NoError(t, err)
	}
	c.advance(48 * time.Hour)
	c.requireSync()
	require.NoError(t, c.p.Sweep(c.begin("sweep", c.p)))
	uploads, err := c.checker.Uploads(t.Context())
	require.NoError(t, err)
	require.Len(t, uploads, 1)
	require.Equal(t, "staging/"+own, uploads[0].Key)
}

// A sweep that cannot delete would leave another list each hour, and each list costs a full scan.
func TestNoSweepWhileDeletionsFail(t *testing.T) {
	c := newScenario(t)
	ctx, p := c.begin("round", c.p), c.process(c.checker.String(), failing("DELETE"))
	var status bucket.Status
	for range 30 {
		c.advance(time.Hour)
		status = settle(ctx, t, p)
	}
	require.NotEmpty(t, status.CleanupError)
	require.False(t, p.SweepDue())
}

func TestSweepIsReplacedDuringARound(t *testing.T) {
	c := newScenario(t)
	c.requireSync()
	ctx := c.begin("sweep", c.p)
	require.NoError(t, c.p.Sweep(ctx))
	first := c.bucket.below("sweeps/")[0]
	status := settle(ctx, t, c.process(c.checker.String(), func(request string) error {
		if request == "GET "+first {
			require.NoError(t, c.p.Sweep(ctx))
		}
		return nil
	}))
	require.Equal(t, bucket.StateInSync, status.State, status.Error)
}

func TestBucketIsEmptiedDuringTheFirstUpload(t *testing.T) {
	c := newScenario(t)
	c.push(c.r, "app", c.images[0], "latest")
	c.round(c.r, c.p, true)
	require.True(t, c.p.Upload(c.begin("upload", c.p), false))
	for _, key := range slices.Clone(c.bucket.keys) {
		c.bucket.remove(key)
	}
	c.push(c.r, "app", c.images[2], "stable")
	require.Equal(t, bucket.StateInSync, c.work(c.r, c.p).State) // Each round proves its claim.
}

// The new bucket may be an incomplete copy that already has the last snapshot.
func TestNewURLHasNoCompleteSnapshot(t *testing.T) {
	c := newScenario(t)
	c.pushAll()
	c.bucket.remove(c.bucket.below("blobs/")[0])
	status, err := c.process("s3://copy", failing("PART")).Round(c.begin("round", c.p), true)
	require.NoError(t, err)
	require.Equal(t, 1, status.PendingBlobs)
	require.Equal(t, bucket.StateCatchingUp, status.State)
	require.Zero(t, status.Synced)
}

func TestClockThatIsSetBackHidesNoLag(t *testing.T) {
	c := newScenario(t)
	c.requireSync()
	c.r.skew = -time.Hour
	c.push(c.r, "app", c.images[0], "latest")
	require.Equal(t, bucket.StateCatchingUp, c.round(c.r, c.p, true).State)
}

func TestSyncAfterItsCounterWasLost(t *testing.T) {
	c := newScenario(t)
	c.requireSync()
	c.r.Lose(t, format.RecordKey(db.ToolStateKey("bucket:request")))
	c.push(c.r, "app", c.images[0], "latest")
	request, err := bucket.RequestSync(t.Context(), c.r.clients)
	require.NoError(t, err)
	status, err := bucket.ReadStatus(t.Context(), c.r.clients)
	require.NoError(t, err)
	done, _ := status.Answers(request)
	require.False(t, done)
	c.requireSync()
}
