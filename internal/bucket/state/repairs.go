package state

import (
	"time"

	"github.com/opencontainers/go-digest"
)

// RepairsRecord holds the Repairs.
const RepairsRecord Key[Repairs] = "bucket:repairs"

// Repairs says when the disk and the bucket have last repaired each other.
type Repairs struct {
	// HealedBlob is the last damaged blob that was fetched from the bucket, at the time Healed.
	HealedBlob digest.Digest `json:"healed_blob,omitempty"`
	Healed     time.Time     `json:"healed,omitzero"`

	// Missing describes objects that have disappeared from the bucket, or is "". The sync with the
	// number Request, or any later one, uploads them again.
	Missing string `json:"missing,omitempty"`
	Request uint64 `json:"request,omitempty"`
	// Sample holds some of the missing blobs. It is empty if a snapshot or its part is missing.
	Sample []digest.Digest `json:"sample,omitempty"`
	// Requested is when the registry itself last requested such a sync, and Refilled is when such a
	// sync last uploaded missing objects and left the backup complete.
	Requested time.Time `json:"requested,omitzero"`
	Refilled  time.Time `json:"refilled,omitzero"`
}

// StillMissing returns Missing, or "" if the sync has finished. The checkpoint of s then reports
// the blobs that could not be uploaded.
func (r *Repairs) StillMissing(s *State) string {
	if s.Synced.Request >= r.Request {
		return ""
	}
	return r.Missing
}
