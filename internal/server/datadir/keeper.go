package datadir

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/loop"
	"github.com/elliptics-registry/elliptics-registry/internal/base/problem"
)

var protectionsUnwritten = problem.Define("protections-not-stored", problem.Warning)

// retryInterval is the pause before a Keeper repeats a failed write.
const retryInterval = 10 * time.Second

// Keeper writes the files whose readers take a missing or outdated version for the truth. It
// repeats a failed write until it succeeds, and reports it meanwhile. It is safe for concurrent
// use.
type Keeper struct {
	dir Dir

	writing sync.Mutex // orders the writes, so that a retry never replaces newer content
	mu      sync.Mutex // guards failed, and is never held during I/O
	failed  map[File]failedWrite
}

type failedWrite struct {
	content []byte
	err     error
}

// NewKeeper returns a Keeper. It does no I/O.
func NewKeeper(dir Dir) *Keeper { return &Keeper{dir: dir, failed: make(map[File]failedWrite)} }

// Set replaces a file, or removes it if content is nil. It returns the error of the first attempt.
func (k *Keeper) Set(f File, content []byte) error {
	k.writing.Lock()
	defer k.writing.Unlock()
	return k.write(f, content)
}

func (k *Keeper) write(f File, content []byte) (err error) {
	if content == nil {
		err = k.dir.Remove(f)
	} else {
		err = k.dir.Write(f, content)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.failed, f)
	if err != nil {
		k.failed[f] = failedWrite{content, err}
	}
	return err
}

func (k *Keeper) failures() map[File]failedWrite {
	k.mu.Lock()
	defer k.mu.Unlock()
	return maps.Clone(k.failed)
}

// Run repeats the failed writes until ctx ends.
func (k *Keeper) Run(ctx context.Context) {
	for range loop.Every(ctx, retryInterval) {
		k.retry()
	}
}

func (k *Keeper) retry() {
	k.writing.Lock()
	defer k.writing.Unlock()
	for f, failed := range k.failures() {
		_ = k.write(f, failed.content) // Problems reports the error.
	}
}

// Problems reports the files that are still outdated.
func (k *Keeper) Problems(context.Context) ([]problem.Problem, error) {
	var causes []string
	for f, failed := range k.failures() {
		causes = append(causes, fmt.Sprintf("%s (%v)", f.name, failed.err))
	}
	if len(causes) == 0 {
		return nil, nil
	}
	slices.Sort(causes)
	return []problem.Problem{protectionsUnwritten.New("The data directory lacks the current rules or logins, because the registry cannot write "+strings.Join(causes, " and "),
		"Remove the cause, such as a full disk. The registry tries again every ten seconds. Until then, give every command and every start the configuration with --config.")}, nil
}
