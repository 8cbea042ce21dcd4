package search

import (
	"context"
	"slices"

	"github.com/opencontainers/go-digest"
)

// CountDerived returns, for each of the given live images and indexes of a repository, the number
// of tags that Derived would list. It omits zeros. isComplete is false if repositories are not
// indexed yet.
func (x *Index) CountDerived(ctx context.Context, repository string, digests []digest.Digest, visible func(repository string) bool) (counts map[digest.Digest]int, isComplete bool, _ error) {
	v, err := x.view(ctx, visible)
	if err != nil {
		return nil, false, err
	}
	type base struct {
		*lineage
		of digest.Digest // the image itself, or its index
	}
	own := v.repository(repository)
	var lineages []*lineage
	bases := make(map[uint64][]base) // by lineage.top
	for _, d := range digests {
		for _, m := range own.imagesIn(own.find(d)) {
			lineages = append(lineages, &m.lineage)
			bases[m.lineage.top] = append(bases[m.lineage.top], base{&m.lineage, d})
		}
	}
	related := relativesOf(v.repositories, visible, lineages...)
	counts = make(map[digest.Digest]int)
	var extended []digest.Digest
	for _, r := range v.repositories {
		for i := range r.tags {
			if r.tags[i].isCache() {
				continue
			}
			extended = extended[:0]
			for _, m := range r.tags[i].images {
				for _, hash := range m.lineage.layers {
					for _, b := range bases[hash] {
						if m.lineage.isBuiltOn(b.lineage, related.lineages(hash)) {
							extended = append(extended, b.of)
						}
					}
				}
			}
			slices.Sort(extended)
			for _, d := range slices.Compact(extended) {
				counts[d]++
			}
		}
	}
	return counts, v.pending == 0, nil
}
