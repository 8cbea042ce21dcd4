package main

import (
	"bytes"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// Data that a failed sync did not write stays visible only until the unmount, even after a later
// successful sync. Data that is written again persists.
func TestFailedSync(t *testing.T) {
	dir := t.TempDir()
	d := newDisk(filepath.Join(dir, "files"), filepath.Join(dir, "lost"))
	if err := d.begin(); err != nil {
		t.Fatal(err)
	}
	f, err := os.Create(d.real("file"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	ino := d.inode("file")
	write := func(c byte, at, n int64) {
		t.Helper()
		d.before(ino, "file", at, n)
		if _, err := f.WriteAt(bytes.Repeat([]byte{c}, int(n)), at); err != nil {
			t.Fatal(err)
		}
	}
	write('a', 0, 2*block)
	d.markSynced(ino)
	write('b', block, 3*block)
	d.drop(ino, 4*block)
	write('b', 3*block, block) // rewrite this block, and sync it successfully
	d.markSynced(ino)
	if err := d.evict(); err != nil {
		t.Fatal(err)
	}
	got, err := os.ReadFile(d.real("file"))
	if err != nil {
		t.Fatal(err)
	}
	want := bytes.Join([][]byte{bytes.Repeat([]byte("a"), 2*block), make([]byte, block), bytes.Repeat([]byte("b"), block)}, nil)
	if !bytes.Equal(got, want) {
		t.Errorf("blocks begin with %q %q %q %q", got[0], got[block], got[2*block], got[3*block])
	}
}

// A change to a directory survives a power loss only if all earlier changes to it survive too.
func TestPowerLossKeepsOldestChanges(t *testing.T) {
	const names = "abc"
	outcomes := make(map[string]bool)
	for seed := range uint64(100) {
		dir := t.TempDir()
		d := newDisk(filepath.Join(dir, "files"), filepath.Join(dir, "lost"))
		if err := d.begin(); err != nil {
			t.Fatal(err)
		}
		for name := range strings.SplitSeq(names, "") {
			if err := os.WriteFile(d.real(name), nil, 0o600); err != nil {
				t.Fatal(err)
			}
			d.note(change{made: name})
		}
		if err := d.losePower(rand.New(rand.NewPCG(seed, 0))); err != nil {
			t.Fatal(err)
		}
		left := ""
		for name := range strings.SplitSeq(names, "") {
			if d.exists(name) {
				left += name
			}
		}
		if !strings.HasPrefix(names, left) {
			t.Fatalf("seed %d: of the files %q, %q are left", seed, names, left)
		}
		outcomes[left] = true
	}
	if len(outcomes) != len(names)+1 {
		t.Errorf("not every outcome occurs: %v", outcomes)
	}
}
