package claim

import (
	"context"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// remote describes a process on another machine, which uses dir through the given kind of mount.
func remote(dir, mount string) Owner {
	o := Self(dir)
	o.Boot = o.Token
	o.Mount = mount
	return o
}

// acquire returns a claim that answers no challenge, like that of a suspended or killed process.
func acquire(t *testing.T, own Owner) *Claim {
	t.Helper()
	c, err := Acquire(t.Context(), own, Options{})
	require.NoError(t, err)
	t.Cleanup(c.Release)
	return c
}

// inBothOrders runs a test on a simulated clock, with FUSE on either side and on both.
func inBothOrders(t *testing.T, test func(t *testing.T, first, second Owner)) {
	for _, mounts := range [][2]string{{"FUSE", ""}, {"", "FUSE"}, {"FUSE", "FUSE"}} {
		t.Run(mounts[0]+"-"+mounts[1], func(t *testing.T) {
			dir := t.TempDir()
			synctest.Test(t, func(t *testing.T) { test(t, remote(dir, mounts[0]), remote(dir, mounts[1])) })
		})
	}
}

// A newcomer that cannot read the claim would take a FUSE owner for a local one.
func TestEveryUserCanReadTheClaim(t *testing.T) {
	dir := t.TempDir()
	acquire(t, Self(dir))
	info, err := os.Stat(filepath.Join(dir, ownerFile))
	require.NoError(t, err)
	require.EqualValues(t, 0o444, info.Mode()&0o444)
}

func TestRunningOwnerKeepsDirectory(t *testing.T) {
	inBothOrders(t, func(t *testing.T, first, second Owner) {
		c := acquire(t, first)
		c.Watch()
		_, err := Acquire(t.Context(), second, Options{})
		require.Equal(t, &HeldError{By: first}, err)
		require.Equal(t, &HeldError{By: first}, CheckVacant(t.Context(), second))
		require.NoError(t, c.Check())

		c.Release()
		released := time.Now()
		acquire(t, second)
		require.Zero(t, time.Since(released))
	})
}

func TestSilentOwnerIsReplaced(t *testing.T) {
	inBothOrders(t, func(t *testing.T, first, second Owner) {
		paused := acquire(t, first)
		require.NoError(t, paused.Check())
		require.NoError(t, CheckVacant(t.Context(), second))
		require.Equal(t, first, readOwner(first.path(ownerFile)), "a reader takes nothing over")

		began := time.Now()
		acquire(t, second).Release()
		require.Less(t, time.Since(began), 15*time.Second)

		require.ErrorAs(t, paused.Check(), new(*LostError), "the successor has come and gone")
		paused.Release()
		require.Equal(t, second.Token, readOwner(first.path(ownerFile)).Token)
	})
}

func TestLocalRestartDoesNotWait(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		acquire(t, remote(dir, ""))
		require.NoError(t, remote(dir, "").write(challengeFile, 0))
		crashed := time.Now()
		require.NoError(t, acquire(t, remote(dir, "")).Check())
		require.Zero(t, time.Since(crashed))
	})
}

func TestMissingClaimProvesNothing(t *testing.T) {
	inBothOrders(t, func(t *testing.T, first, _ Owner) {
		c := acquire(t, first)
		require.NoError(t, os.Remove(first.path(ownerFile)))
		require.NoError(t, c.Check())
		require.NoError(t, os.WriteFile(first.path(ownerFile), []byte("damaged"), 0o600))
		time.Sleep(time.Second)
		require.NoError(t, c.Check())
	})
}

// The owner's directory has the claim, but never shows the challenge.
func TestOwnerWithCachedLookupsKeepsDirectory(t *testing.T) {
	mount, disk := t.TempDir(), t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		owner := remote(mount, "NFS")
		c := acquire(t, owner)
		c.Watch()
		require.NoError(t, os.Link(owner.path(ownerFile), filepath.Join(disk, ownerFile)))
		for _, newcomer := range []Owner{remote(disk, ""), remote(disk, "NFS")} {
			_, err := Acquire(t.Context(), newcomer, Options{})
			require.Equal(t, &HeldError{By: owner}, err)
			require.Equal(t, &HeldError{By: owner}, CheckVacant(t.Context(), newcomer))
			require.NoFileExists(t, newcomer.path(challengeFile))
		}
		require.NoError(t, c.Check())
	})
}

func TestBeatLeavesTheClaimOfASuccessor(t *testing.T) {
	inBothOrders(t, func(t *testing.T, first, second Owner) {
		acquire(t, first)
		acquire(t, second)
		successor := pulse{path: second.path(ownerFile)}
		require.False(t, successor.hasBeaten())
		first.beat()
		require.False(t, successor.hasBeaten())
		second.beat()
		require.True(t, successor.hasBeaten())
		require.Equal(t, second, readOwner(second.path(ownerFile)))
	})
}

func TestIdleOwnerOfALocalDiskWritesNothing(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		first := remote(dir, "")
		acquire(t, first).Watch()
		old := time.Unix(1e9, 0)
		paths := []string{first.Dir, first.path(ownerFile)}
		for _, path := range paths {
			require.NoError(t, os.Chtimes(path, old, old))
		}
		time.Sleep(time.Minute)
		for _, path := range paths {
			info, err := os.Stat(path)
			require.NoError(t, err)
			require.True(t, old.Equal(info.ModTime()), path)
		}
	})
}

// On a full disk, a newcomer renames the claim instead of writing a challenge.
func TestRenamedClaimIsPutBack(t *testing.T) {
	inBothOrders(t, func(t *testing.T, first, second Owner) {
		acquire(t, first).Watch()
		require.NoError(t, os.Rename(first.path(ownerFile), first.path(challengeFile)))
		_, err := Acquire(t.Context(), second, Options{})
		require.Equal(t, &HeldError{By: first}, err)
	})
}

func TestOneOfManyNewcomersWins(t *testing.T) {
	for _, afterCrash := range []bool{false, true} {
		dir := t.TempDir()
		synctest.Test(t, func(t *testing.T) {
			if afterCrash {
				acquire(t, remote(dir, "NFS"))
			}
			var winners atomic.Int32
			var newcomers sync.WaitGroup
			for range 8 {
				newcomers.Go(func() {
					if c, err := Acquire(t.Context(), remote(dir, "NFS"), Options{}); err == nil {
						winners.Add(1)
						c.Watch()
						t.Cleanup(c.Release)
					}
				})
			}
			newcomers.Wait()
			require.EqualValues(t, 1, winners.Load())
		})
	}
}

func TestCanceledChallengeIsWithdrawn(t *testing.T) {
	inBothOrders(t, func(t *testing.T, first, second Owner) {
		acquire(t, first)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := Acquire(ctx, second, Options{})
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.NoFileExists(t, first.path(challengeFile))
	})
}

func TestVisibleOwner(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux identifies processes")
	}
	dir, copied := t.TempDir(), filepath.Join(t.TempDir(), "copy")
	synctest.Test(t, func(t *testing.T) {
		suspended := Self(dir)
		suspended.Mount = "FUSE"
		acquire(t, suspended)
		_, err := Acquire(t.Context(), Self(dir), Options{})
		require.Equal(t, &HeldError{By: suspended}, err)

		require.NoError(t, os.CopyFS(copied, os.DirFS(dir)))
		acquire(t, Self(copied))

		exited := suspended
		exited.PID = 1 << 30
		require.NoError(t, exited.write(ownerFile, 0))
		began := time.Now()
		acquire(t, Self(dir))
		require.Zero(t, time.Since(began))
	})
}

func TestLinksAreNotFollowed(t *testing.T) {
	for _, name := range []string{ownerFile, challengeFile} {
		own := Self(t.TempDir())
		require.NoError(t, os.WriteFile(own.path("other"), []byte("content"), 0o600))
		require.NoError(t, os.Symlink("other", own.path(name)))
		acquire(t, own)
		require.Equal(t, own, readOwner(own.path(ownerFile)))
		content, err := os.ReadFile(own.path("other"))
		require.NoError(t, err)
		require.Equal(t, "content", string(content))
	}
}
