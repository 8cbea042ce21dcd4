package consensus

// RepairRecord overwrites the damaged record under the key k with r, a peer's copy of that record.
// peerApplied is the peer's applied index. If the peer lags behind this member, RepairRecord fails
// with ErrCatchingUp, unless r is a live record with the same index as the damaged one.
func (m *Member) RepairRecord(k Key, r Record, peerApplied uint64) error {
	if IsReserved(&k) {
		return errReserved
	}
	if peerApplied < m.log.applied.index {
		old, err := m.log.records.Info(k)
		if err != nil {
			return err
		}
		if r.Removed || r.Index == 0 || r.Index != old.Index {
			return ErrCatchingUp
		}
	}
	m.markAhead(max(peerApplied, r.Index))
	if r.Index == 0 { // The other member has no such record.
		r = Record{Index: peerApplied, Removed: true}
	}
	return m.log.records.Apply(k, r, false)
}

// EraseTombstones erases the tombstones with the given keys. It skips live records, and tombstones
// that are still needed. A tombstone is needed while a replay of the log could bring its record
// back, or while an outgoing snapshot may have to send the tombstone.
func (m *Member) EraseTombstones(keys []Key) error {
	limit := m.log.state.applied.index // Entries up to the checkpoint are never replayed.
	for _, t := range m.transfers {
		limit = min(limit, t.startedAt)
	}
	for _, k := range keys {
		r, err := m.log.records.Info(k)
		if err == nil && r.Removed && r.Index <= limit {
			err = m.log.records.Erase(k)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
