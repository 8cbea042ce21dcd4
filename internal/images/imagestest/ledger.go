package imagestest

import (
	"github.com/elliptics-registry/elliptics-registry/internal/images/db"
	"github.com/elliptics-registry/elliptics-registry/internal/store"
)

// CountLedger adds up an entire ledger, as a reference for the running totals of package db. An
// entry that is a claim counts only if includeClaim returns true for it.
func CountLedger(list *store.List, includeClaim func(name, claim string) bool) (sum db.Tally) {
	last, size := "", int64(0)
	for e := range list.All() {
		if e.Name == "" || e.Name[0] == db.LedgerRepositoryPrefix {
			continue
		}
		if id := db.ClaimID(e.Name); id != "" && !includeClaim(e.Name, id) {
			continue
		}
		key := db.CountKey(e.Name)
		if key != last {
			last = key
			size = 0
			if key[0] == byte(db.ItemTag) {
				sum.Tags++
			}
		}
		if int64(e.Size) > size {
			sum.Bytes += int64(e.Size) - size
			size = int64(e.Size)
		}
	}
	return sum
}
