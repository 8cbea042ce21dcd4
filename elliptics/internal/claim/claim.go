// Package claim gives a directory one owner, even where file locks are not shared between the paths
// to it, as with FUSE and some network mounts. The caller also locks the directory, which is enough
// if both processes use a local path.
//
// The owner describes itself in the file "node.owner". A newcomer writes its own description to
// "node.owner.next", which is the challenge. A running owner answers by removing that file. If it
// does not answer in time, the newcomer renames the challenge to "node.owner". Only one of the
// removal and the rename can succeed.
//
// A mount that caches missing names hides the challenge from the owner. An owner on a FUSE or
// network mount therefore also has a heartbeat, which answers every challenge.
//
// An owner that was paused may thus have been replaced, so it calls Check before each write. A
// released claim stays in the directory, so that such an owner also notices a successor that has
// already stopped.
package claim

import (
	"context"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

const (
	ownerFile     = "node.owner"
	challengeFile = "node.owner.next"

	// answerInterval is how often an idle owner looks for a challenge, and how often it beats.
	answerInterval = 2 * time.Second
	// answerTimeout is how long a newcomer waits for the answer.
	answerTimeout = 10 * time.Second
	// checkValidity is how long an owner may write without reading its claim again.
	checkValidity = 250 * time.Millisecond
)

// Options configure Acquire.
type Options struct {
	// OnLoss, if set, is called once with the error of Check.
	OnLoss func(error)
}

// Claim is the ownership of a directory. It is safe for concurrent use.
type Claim struct {
	own  Owner
	opt  Options
	stop context.CancelFunc
	lost atomic.Pointer[LostError]

	mu       sync.Mutex
	checked  time.Time
	released bool
	// saved is false while ownerFile could not be written, as on a full disk. The file may
	// then still hold the token of the predecessor.
	saved       bool
	predecessor string
}

// LostError means that another process has taken over the directory.
type LostError struct{ By Owner }

func (e *LostError) Error() string { return fmt.Sprintf("%v has taken over the data directory", e.By) }

// Acquire claims the directory own.Dir. It returns a *HeldError if the previous owner still runs,
// which can take ten seconds to find out. The caller must then call Watch, and finally Release.
func Acquire(ctx context.Context, own Owner, opt Options) (*Claim, error) {
	ch := newChallenge(own)
	if err := ch.await(ctx); err != nil {
		return nil, err
	}
	if err := ch.takeOver(); err != nil {
		return nil, err
	}
	c := &Claim{own: own, opt: opt, predecessor: readOwner(own.path(ownerFile)).Token}
	c.saved = own.write(ownerFile, 0) == nil
	return c, nil
}

// Watch makes the claim answer challenges while its owner writes nothing.
func (c *Claim) Watch() {
	ctx, stop := context.WithCancel(context.Background())
	c.stop = stop
	go func() {
		tick := time.NewTicker(answerInterval)
		defer tick.Stop()
		for {
			select {
			case <-ctx.Done():
				return
			case <-tick.C:
				isOwner := c.Check() == nil // Options.OnLoss reports the error.
				if isOwner && c.own.Mount != "" {
					c.own.beat()
				}
			}
		}
	}()
}

// Lost returns the last result of Check, without using the disk.
func (c *Claim) Lost() error {
	if err := c.lost.Load(); err != nil {
		return err
	}
	return nil
}

// Check returns a *LostError if another process has taken over the directory. The caller must then
// never change the directory again. Most calls do not use the disk.
func (c *Claim) Check() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	// The monotonic clock stands still while the machine sleeps, and the wall clock can be set.
	elapsed := max(now.Sub(c.checked), now.Round(0).Sub(c.checked).Abs())
	if elapsed > checkValidity {
		c.verify()
		c.checked = now
	}
	return c.Lost()
}

// verify answers a challenge, and then looks for another owner. In this order, a newcomer either
// gets the answer or is found. c.mu must be held.
func (c *Claim) verify() {
	if c.released || c.Lost() != nil {
		return
	}
	if c.findSuccessor() {
		return // The challenge is meant for the successor.
	}
	c.answer()
	if c.findSuccessor() {
		return
	}
	if !c.saved {
		c.saved = c.own.write(ownerFile, 0) == nil
	}
}

func (c *Claim) answer() {
	challenge := c.own.path(challengeFile)
	if _, err := os.Lstat(challenge); err != nil {
		return
	}
	// Errors leave the challenge unanswered, and a later check finds the successor.
	if readOwner(challenge).Token == c.own.Token {
		_ = os.Rename(challenge, c.own.path(ownerFile)) // See newChallenge.
	} else {
		_ = os.Remove(challenge)
	}
}

// findSuccessor records the loss of the claim if ownerFile names another owner. A missing or
// unreadable file proves nothing.
func (c *Claim) findSuccessor() bool {
	found := readOwner(c.own.path(ownerFile))
	isStale := !c.saved && found.Token == c.predecessor
	if found.Token == "" || found.Token == c.own.Token || isStale {
		return false
	}
	c.lost.Store(&LostError{By: found})
	if c.opt.OnLoss != nil {
		c.opt.OnLoss(c.Lost())
	}
	return true
}

// Release lets the next process take the directory at once. It changes nothing if the claim is
// lost.
func (c *Claim) Release() {
	if c.stop != nil {
		c.stop()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.released {
		return
	}
	c.released = true
	if c.Lost() != nil || c.findSuccessor() {
		return
	}
	if _, err := os.Lstat(c.own.path(ownerFile)); err != nil {
		return // The directory may have been emptied or unmounted.
	}
	released := c.own
	released.Released = true
	_ = released.write(ownerFile, 0) // After a failure, the next process waits as after a crash.
}
