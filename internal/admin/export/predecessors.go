package export

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/opencontainers/go-digest"

	"github.com/elliptics-registry/elliptics-registry/internal/formats/ocilayout"
	"github.com/elliptics-registry/elliptics-registry/internal/images/statefile"
)

// A predecessor is a dated export whose successor has another store's ID and lacks most of its
// manifests. It is typically the last backup before a registry lost its volume and started empty,
// so it is never pruned.
type predecessor struct {
	name      string
	manifests int
	isDamaged bool // it may have more manifests, which cannot be read
}

// predecessors returns the predecessors among the dated exports with the given names, which are
// sorted from oldest to newest. A missing ID counts as different. An export that cannot be compared
// with its successor counts as a predecessor.
func (d *destination) predecessors(ctx context.Context, names []string) (found []predecessor) {
	for i := 1; i < len(names); i++ {
		older, newer := filepath.Join(d.dir, names[i-1]), filepath.Join(d.dir, names[i])
		if id := statefile.StoreOf(older); id != "" && id == statefile.StoreOf(newer) {
			continue
		}
		before, errBefore := manifestsIn(ctx, older)
		after, errAfter := manifestsIn(ctx, newer)
		lacking := 0
		for m := range before {
			if !after[m] {
				lacking++
			}
		}
		isUnreadable := errBefore != nil || errAfter != nil
		if isUnreadable || 2*lacking > len(before) {
			found = append(found, predecessor{names[i-1], len(before), errBefore != nil})
		}
	}
	return found
}

// manifestsIn returns the manifests of an export as REPOSITORY@DIGEST. After an error, it returns
// those that it could read.
func manifestsIn(ctx context.Context, dir string) (map[string]bool, error) {
	r, err := ocilayout.Open(ctx, dir)
	if err != nil {
		return nil, err
	}
	manifests := make(map[string]bool)
	repositories, err := r.Repositories(ctx)
	for _, name := range repositories {
		err = errors.Join(err, r.Entries(ctx, name, func(d digest.Digest, _, _ string) error {
			manifests[name+"@"+string(d)] = true
			return nil
		}))
	}
	return manifests, errors.Join(err, r.Close())
}

// ToRestore is like Newest, but fails if the newest export has under half as many manifests as a
// predecessor, which is then more likely the export that the user wants. It also fails if a
// predecessor cannot be counted.
func ToRestore(ctx context.Context, name string) (string, error) {
	d := &destination{dir: name}
	all, _ := d.list() // If name is not a readable directory, Open reports the cause.
	newest := Newest(name)
	found := d.predecessors(ctx, all)
	if len(found) == 0 {
		return newest, nil
	}
	manifests, _ := manifestsIn(ctx, newest) // An unreadable manifest cannot be restored.
	for _, p := range slices.Backward(found) {
		if 2*len(manifests) < p.manifests {
			return "", fmt.Errorf("the newest export may be from a registry that has started empty; name the export to import: %s has %d manifests, and %s has %d",
				filepath.Join(name, p.name), p.manifests, newest, len(manifests))
		}
		if p.isDamaged {
			return "", fmt.Errorf("the newest export may be from a registry that has started empty; name the export to import: %s is damaged, and %s has %d manifests",
				filepath.Join(name, p.name), newest, len(manifests))
		}
	}
	return newest, nil
}
