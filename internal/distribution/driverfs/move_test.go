package driverfs

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/elliptics-registry/elliptics-registry/internal/store"
	"github.com/elliptics-registry/elliptics-registry/internal/store/format"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv/kvtest"
)

func TestMove(t *testing.T) {
	eachSetup(t, func(t *testing.T, s *kvtest.Mem) {
		now := time.Now()
		fs := newTestFS(t, s, store.Options{Now: func() time.Time { return now }})
		ctx := context.Background()
		big, other := kvtest.Random(500_000, 1), kvtest.Random(200_000, 2)
		must(t, fs.Put(ctx, "/src/f", big))
		must(t, fs.Put(ctx, "/dst/g", other))
		chunks := s.Keys(1, "chunk:")
		must(t, fs.Move(ctx, "/src/f", "/dst/g"))
		if !slices.Equal(s.Keys(1, "chunk:"), chunks) {
			t.Fatal("a move touched chunks")
		}
		mustNotExist(t, fs, "/src/f")
		mustGet(t, fs, "/dst/g", big)
		if err := fs.Move(ctx, "/src/f", "/dst/h"); !errors.Is(err, ErrNotExist) {
			t.Fatalf("move of a missing file: %v", err)
		}
		now = now.Add(3 * time.Hour)
		_, err := fs.store.EmptyTrash(ctx)
		must(t, err)
		mustGet(t, fs, "/dst/g", big)
		must(t, fs.Delete(ctx, "/dst/g"))
		now = now.Add(3 * time.Hour)
		_, err = fs.store.EmptyTrash(ctx)
		must(t, err)
		for _, g := range s.Groups() {
			if left := append(s.Keys(g, "chunk:"), s.Keys(g, "owner:")...); len(left) != 0 {
				t.Fatalf("group %d keeps %v", g, left)
			}
		}
	})
}

// A move that crashed between its steps leaves two paths that share content. Deleting one of the
// paths must not affect the other path.
func TestHalfMovedContentSurvivesDelete(t *testing.T) {
	for _, deleted := range []string{"/src/f", "/dst/g"} {
		t.Run(deleted, func(t *testing.T) {
			s := kvtest.NewMem(1)
			now := time.Now()
			fs := newTestFS(t, s, store.Options{Now: func() time.Time { return now }, Timeout: 5 * time.Second})
			ctx := context.Background()
			big := kvtest.Random(500_000, 1)
			must(t, fs.Put(ctx, "/src/f", big))
			died := errors.New("killed")
			placed := false
			s.SetFaults(func(_ uint32, op, key string) (before, after error) {
				if placed {
					return died, nil
				}
				placed = op == "write" && key == format.RecordKey("/dst/g")
				return nil, nil
			}, nil)
			if err := fs.Move(ctx, "/src/f", "/dst/g"); err == nil {
				t.Fatal("the move did not notice that it died")
			}
			s.SetFaults(nil, nil)
			must(t, fs.Delete(ctx, deleted))
			now = now.Add(3 * time.Hour)
			_, err := fs.store.EmptyTrash(ctx)
			must(t, err)
			kept := map[string]string{"/src/f": "/dst/g", "/dst/g": "/src/f"}[deleted]
			mustGet(t, fs, kept, big)
		})
	}
}

func TestDeleteTree(t *testing.T) {
	eachSetup(t, func(t *testing.T, s *kvtest.Mem) {
		now := time.Now()
		fs := newTestFS(t, s, store.Options{Now: func() time.Time { return now }})
		ctx := context.Background()
		for _, p := range []string{"/a/x/1", "/a/x/2", "/a/y/z/3", "/a/4", "/ab/5"} {
			must(t, fs.Put(ctx, p, kvtest.Random(200_000, 1)))
		}
		must(t, fs.Delete(ctx, "/a"))
		for _, p := range []string{"/a/x/1", "/a/x/2", "/a/y/z/3", "/a/4"} {
			mustNotExist(t, fs, p)
		}
		for _, p := range []string{"/a", "/a/x", "/a/y/z"} {
			if _, err := fs.Stat(ctx, p); !errors.Is(err, ErrNotExist) {
				t.Fatalf("stat %s: %v", p, err)
			}
			if _, err := fs.List(ctx, p); !errors.Is(err, ErrNotExist) {
				t.Fatalf("list %s: %v", p, err)
			}
		}
		if err := fs.Delete(ctx, "/a"); !errors.Is(err, ErrNotExist) {
			t.Fatalf("second delete: %v", err)
		}
		entries, err := fs.List(ctx, "/")
		must(t, err)
		if !slices.Equal(names(entries), []string{"ab"}) {
			t.Fatalf("root: %+v", entries)
		}
		must(t, fs.Put(ctx, "/a/y/z/3", []byte("again"))) // recreate the deleted tree
		mustGet(t, fs, "/a/y/z/3", []byte("again"))
		entries, err = fs.List(ctx, "/a/y")
		must(t, err)
		if !slices.Equal(names(entries), []string{"z"}) {
			t.Fatalf("recreated: %+v", entries)
		}
		now = now.Add(3 * time.Hour)
		_, err = fs.store.EmptyTrash(ctx)
		must(t, err)
		if n := len(s.Keys(1, "chunk:")); n != 2 {
			t.Fatalf("%d chunks left, only the 2 of /ab/5 are needed", n)
		}
	})
}

func TestFilesAndDirectoriesDoNotReplaceEachOther(t *testing.T) {
	s := kvtest.NewMem(1)
	fs := newTestFS(t, s, store.Options{})
	ctx := context.Background()
	must(t, fs.Put(ctx, "/file", []byte("x")))
	if err := fs.Put(ctx, "/file/below", nil); !errors.Is(err, ErrNotDir) {
		t.Fatalf("put below a file: %v", err)
	}
	must(t, fs.Put(ctx, "/dir/f", []byte("y")))
	if err := fs.Put(ctx, "/dir", nil); !errors.Is(err, ErrIsDir) {
		t.Fatalf("put over a directory: %v", err)
	}
	mustGet(t, fs, "/file", []byte("x"))
	mustGet(t, fs, "/dir/f", []byte("y"))
	entries, err := fs.List(ctx, "/")
	must(t, err)
	if len(entries) != 2 || entries[0].Kind != format.KindDir || entries[1].Kind != format.KindFile {
		t.Fatalf("root: %+v", entries)
	}
}
