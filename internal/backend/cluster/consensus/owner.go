package consensus

import "slices"

// A log holds the votes and acknowledgements of one member, so the log and the member's ID must
// stay together. Raft is unsafe if the ID is used without the log, or the log with another ID.
// Package cluster stores the ID in a separate file, and uses HasLog and Owner to detect a mismatch.

// HasLog reports whether the records include a log, even an empty or damaged one.
func HasLog(records Records) bool {
	r, err := records.Info(stateKey)
	return err != nil || r.Index != 0
}

// Owner returns the ID of the member that last opened the Raft log that is stored in records. It
// returns 0 if the owner is unknown, for example because the log is damaged or was written by a
// release that stores no owner.
func Owner(records Records) uint64 {
	var s state
	if r, err := records.Get(stateKey); err != nil || s.decode(r.Data) != nil {
		return 0
	}
	// Ignore a stored owner that is not in the Raft configuration. Such an owner is outdated,
	// because Recover gives the log to a new member without updating the owner record.
	owner, members := storedOwner(records), s.applied.members
	if !slices.Contains(slices.Concat(members.GetVoters(), members.GetVotersOutgoing(), members.GetLearners()), owner) {
		return 0
	}
	return owner
}

// storedOwner returns the member ID that claimLog has stored, or 0 if the record is missing or
// damaged.
func storedOwner(records Records) (id uint64) {
	if r, err := records.Get(ownerKey); err == nil {
		_, _ = parseNumbers(r.Data, &id)
	}
	return id
}

// claimLog stores the owner of the log. The next sync of the log makes the owner durable.
func claimLog(records Records, id uint64) error {
	if storedOwner(records) == id {
		return nil
	}
	return records.Apply(ownerKey, Record{Index: 1, Data: appendNumbers(nil, id)}, false)
}
