package claim

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/base/sleep"
)

// pollInterval is how often a newcomer looks for the answer.
const pollInterval = 100 * time.Millisecond

// HeldError means that another process owns the directory, or is claiming it.
type HeldError struct{ By Owner }

func (e *HeldError) Error() string { return fmt.Sprintf("%v owns the directory", e.By) }

// CheckVacant returns a *HeldError if the owner of own.Dir still runs. It is for readers, and
// leaves the claim as it is. On a read-only file system, it cannot find out, and returns nil.
func CheckVacant(ctx context.Context, own Owner) error {
	if _, contested := contender(own, ownerFile); !contested {
		return nil
	}
	ch := newChallenge(own)
	defer ch.withdraw()
	return ch.await(ctx)
}

// contender reads a file that describes an owner or a newcomer, and reports whether that process
// may be running.
func contender(own Owner, name string) (o Owner, mayRun bool) {
	o, err := openOwner(own.path(name))
	return o, !errors.Is(err, fs.ErrNotExist) && o.mayRunBeside(own)
}

// challenge is a newcomer's attempt to find out whether the owner still runs.
type challenge struct {
	own       Owner
	previous  Owner  // the owner that is challenged; zero if it is unknown
	contested bool   // the previous owner, or another newcomer, may be running
	posted    bool   // the challenge file was created, by this process or another
	adopted   bool   // another newcomer has created the file
	token     string // the token in the file
}

// newChallenge creates the challenge file, or adopts that of another newcomer. It does so even
// without an owner, because the file also decides between two newcomers.
func newChallenge(own Owner) *challenge {
	ch := &challenge{own: own, posted: true, token: own.Token}
	err := own.write(challengeFile, os.O_EXCL)
	ch.previous, ch.contested = contender(own, ownerFile)
	if err == nil {
		return ch
	}
	if errors.Is(err, fs.ErrExist) {
		rival, mayRun := contender(own, challengeFile)
		ch.adopted = true
		ch.token = rival.Token
		ch.contested = ch.contested || mayRun
		return ch
	}
	// A full disk leaves the file empty, or has no room for it. The claim itself then serves as the
	// challenge, because a rename needs no space. Its owner answers by renaming it back.
	_ = os.Remove(own.path(challengeFile))
	ch.token = ch.previous.Token
	ch.posted = ch.contested && os.Rename(own.path(ownerFile), own.path(challengeFile)) == nil
	return ch
}

// await returns nil if nobody answers the challenge.
func (ch *challenge) await(ctx context.Context) error {
	if !ch.contested || !ch.posted {
		return nil
	}
	// A suspended owner cannot answer. It keeps the directory if the challenge appears at its own
	// path, which tells this directory from a copy.
	if slices.ContainsFunc(ch.previous.visiblePaths(ch.own.Process, challengeFile), ch.isAt) {
		ch.withdraw()
		return &HeldError{By: ch.previous}
	}
	owner := pulse{path: ch.own.path(ownerFile)}
	for range answerTimeout / pollInterval {
		if err := sleep.For(ctx, pollInterval); err != nil {
			ch.withdraw()
			return err
		}
		if !ch.isAt(ch.own.path(challengeFile)) {
			return ch.refusal()
		}
		if owner.hasBeaten() {
			ch.withdraw()
			return ch.refusal()
		}
	}
	return nil
}

func (ch *challenge) isAt(path string) bool {
	found, err := openOwner(path)
	return err == nil && found.Token == ch.token
}

func (ch *challenge) refusal() error { return &HeldError{By: readOwner(ch.own.path(ownerFile))} }

// takeOver replaces the claim with the challenge, unless that was answered at the last moment.
func (ch *challenge) takeOver() error {
	if !ch.posted {
		return nil
	}
	err := os.Rename(ch.own.path(challengeFile), ch.own.path(ownerFile))
	if errors.Is(err, fs.ErrNotExist) {
		return ch.refusal()
	}
	return nil // After any other error, Acquire overwrites the claim, and its first check answers.
}

// withdraw undoes newChallenge. If that fails, the owner or the next newcomer removes the file.
func (ch *challenge) withdraw() {
	path := ch.own.path(challengeFile)
	switch {
	case ch.adopted || !ch.isAt(path):
	case ch.token == ch.own.Token:
		_ = os.Remove(path)
	default:
		_ = os.Rename(path, ch.own.path(ownerFile))
	}
}
