package replicated

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// Chunks bypass the Raft log, so Raft's membership changes do not protect them. The invariant is
// that every acknowledged chunk is on a majority of the voters. The leader keeps it across a change
// in three steps:
//
//  1. It announces the future voters through the log (AnnounceVoters). From then on, a chunk is
//     acknowledged only when majorities of both the current and the future voters have it.
//  2. It waits until the future voters have finished a chunk comparison that began after the
//     announcement (Progress.ComparedIndex). This covers the chunks that were acknowledged earlier.
//  3. It changes the voters.

// announcementKey is the name of the metadata record that holds the announcement.
const announcementKey = "cluster:next-voters"

// announcement is the content of a replicated record in which the leader names the future voters
// before it changes the Raft configuration.
type announcement struct {
	// Term is the leader's term. The announcement expires when an entry of a later term is applied,
	// because the announced change of the voters can then no longer be committed. The expiry is
	// needed because the new leader may run an older release that does not know announcements, and
	// would never withdraw this one.
	Term   uint64   `json:"term"`
	Voters []uint64 `json:"voters"`
}

// AnnounceVoters makes chunk writes wait for a majority of the given future voters, in addition to
// a majority of the current voters. An empty list withdraws the announcement. Only the leader of
// the given term may call this method. Once a member's Progress.ComparedIndex is at least the
// returned log index, that member has finished a chunk comparison that began after the
// announcement.
func (s *KV) AnnounceVoters(ctx context.Context, term uint64, voters []uint64) (index uint64, err error) {
	old, err := s.Metadata(ctx, announcementKey)
	lost := kv.IsLost(err)
	if err != nil && !lost {
		return 0, err
	}
	// Check the leadership only after reading the announcement record. The compare-and-swap below
	// then fails if a newer leader makes an announcement after this check, so that announcement is
	// never overwritten.
	if status := s.Member().Status(); !status.IsLeader || status.AppliedTerm != term {
		return 0, ErrChanged
	}
	if len(voters) == 0 && len(parseAnnouncement(old).Voters) == 0 && !lost {
		return 0, nil
	}
	next, err := json.Marshal(announcement{term, voters})
	if err != nil {
		return 0, err
	}
	if lost {
		err = s.OverwriteMetadata(ctx, announcementKey, next)
	} else {
		err = s.ReplaceMetadata(ctx, announcementKey, old, next)
	}
	return s.Member().Status().Applied, err
}

// parseAnnouncement decodes the record that AnnounceVoters writes. If b is empty because the record
// does not exist, it returns the zero announcement.
func parseAnnouncement(b []byte) (a announcement) {
	if len(b) > 0 {
		// The error can be ignored: only AnnounceVoters writes the record, and its checksum was
		// verified.
		_ = json.Unmarshal(b, &a)
	}
	return a
}

// chunkQuorum says which members must store a chunk before it is acknowledged.
type chunkQuorum struct {
	members []uint64 // all voters and learners
	voters  []uint64
	// outgoing holds the previous voters during joint consensus. future holds the voters that the
	// leader has announced. Both are usually empty.
	outgoing, future []uint64
}

// chunkQuorum returns the quorum according to the entries that this member has applied.
func (s *KV) chunkQuorum(ctx context.Context) (q chunkQuorum, err error) {
	// Read the announcement before the Raft status. In the opposite order, a change of the voters
	// could finish between the two reads, and neither read would show the new voters.
	b, err := s.Metadata(ctx, announcementKey)
	if err != nil && !kv.IsLost(err) {
		return q, err
	}
	status := s.Member().Status()
	if len(status.Voters) == 0 {
		return q, fmt.Errorf("%w: this machine does not know the members of its cluster yet", wire.ErrNoRoute)
	}
	q = chunkQuorum{members: slices.Concat(status.Voters, status.Learners), voters: status.Voters, outgoing: status.Outgoing}
	if a := parseAnnouncement(b); a.Term >= status.AppliedTerm {
		q.future = a.Voters
	}
	return q, nil
}

func (q chunkQuorum) isChanging() bool { return len(q.outgoing)+len(q.future) > 0 }

// reachedBy reports whether a chunk may be acknowledged when the given members have stored it.
func (q chunkQuorum) reachedBy(stored []uint64) bool {
	return isMajority(stored, q.voters) &&
		(len(q.outgoing) == 0 || isMajority(stored, q.outgoing)) &&
		(len(q.future) == 0 || isMajority(stored, q.future))
}

// isMajority reports whether the given members include more than half of the voters.
func isMajority(members, voters []uint64) bool {
	n := 0
	for _, v := range voters {
		if slices.Contains(members, v) {
			n++
		}
	}
	return n > len(voters)/2
}
