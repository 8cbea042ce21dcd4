package driver_test

import (
	"context"
	"flag"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	storagedriver "github.com/distribution/distribution/v3/registry/storage/driver"
	"github.com/distribution/distribution/v3/registry/storage/driver/testsuites"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/driver"
	"github.com/elliptics-registry/elliptics-registry/elliptics/ellipticstest"
	"github.com/elliptics-registry/elliptics-registry/internal/backend/groups/ioservtest"
	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

// TestSuite runs on the servers and groups of ioservtest.Given (default: group
// 1) or, with -big, on one embedded node.
func TestSuite(t *testing.T) {
	if remotes, _ := ioservtest.Given(t); len(remotes) == 0 && !*big {
		t.Skip("TestSuiteOnThreeGroupsOfThreeNodes does the same; give servers or -big")
	}
	t.Parallel()
	runSuite(t, suiteDriver(t))
}

// big enables the suite's large streams: 5 GiB in one file, and 1 GiB in many parallel ones, in
// each group.
var big = flag.Bool("big", false, "run Distribution's suite in full size; it stores 20 GiB in the directory for temporary files")

// suites serializes runs of the suite. They share a buffer of expected content, which one of the
// suite's tests modifies.
var suites sync.Mutex

// runSuite runs Distribution's suite on d. Without -big, it runs the short form and skips
// TestStatCall, which sleeps for 15 seconds; the contract tests and TestRewriteIsNewer cover the
// same behavior.
func runSuite(t *testing.T, d storagedriver.StorageDriver) {
	t.Helper()
	suites.Lock()
	defer suites.Unlock()
	if !*big {
		defer setFlag(t, "test.short", "true")()
		defer setFlag(t, "testify.m", "^Test([^S]|S[^t])")()
	}
	testsuites.Driver(t, func() (storagedriver.StorageDriver, error) { return d, nil }, false)
}

// setFlag sets a flag that the suite reads, and returns a function that restores it.
func setFlag(t *testing.T, name, value string) func() {
	t.Helper()
	was := flag.Lookup(name).Value.String()
	if was == value { // avoid a data race with parallel tests that read the flag
		return func() {}
	}
	require.NoError(t, flag.Set(name, value))
	return func() { _ = flag.Set(name, was) }
}

func suiteDriver(t *testing.T) *driver.Driver {
	remotes, groups := ioservtest.Given(t)
	if len(remotes) == 0 {
		return open(t, ellipticstest.Start(t, 1), nil)
	}
	// The suite expects an empty storage, but servers may have files of an earlier run.
	parameters := map[string]any{"namespace": "suite-" + time.Now().Format(time.RFC3339Nano)}
	if len(groups) > 0 {
		parameters["groups"] = strings.Trim(fmt.Sprint(groups), "[]")
	}
	return openNodes(t, remotes, parameters)
}

// The suite runs on three groups of three nodes each, and one node is stopped halfway through. The
// node stops at the first Move, which is near the middle because the tests run in the order of
// their names.
func TestSuiteOnThreeGroupsOfThreeNodes(t *testing.T) {
	longtest.Skip(t)
	t.Parallel()
	c := ellipticstest.Start(t, 1, 1, 1, 2, 2, 2, 3, 3, 3)
	d := open(t, c, map[string]any{"groups": "1 2 3"})
	stopping := &stopsHalfway{StorageDriver: d, stop: func() { c.Stop(4) }}
	runSuite(t, stopping)
	require.Nil(t, c.Node(4), "no node was stopped")
}

// stopsHalfway stops a node before the first Move.
type stopsHalfway struct {
	storagedriver.StorageDriver
	once sync.Once
	stop func()
}

func (d *stopsHalfway) Move(ctx context.Context, from, to string) error {
	d.once.Do(d.stop)
	return d.StorageDriver.Move(ctx, from, to)
}
