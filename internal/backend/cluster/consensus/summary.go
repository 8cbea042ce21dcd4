package consensus

import (
	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/encoding/protowire"
)

// summary describes the log of a message's sender, so that the recipient can detect that their logs
// have diverged. It travels in a protobuf field that Raft's schema does not define.
type summary struct {
	flags  summaryFlags
	term   uint64
	commit uint64
	last   uint64 // index of the last entry
	voters uint64 // number of voters in the applied configuration
	epochs history
}

type summaryFlags uint64

const (
	// fromLeader means that the sender is the leader of the summary's term.
	fromLeader summaryFlags = 1 << iota
	// abridged means that the summary contains only the newest epoch, because the sender believes
	// that the recipient's log has that epoch too.
	abridged
	// objection means that the sender has found a contradiction between its own log and the log
	// summary in the recipient's previous message.
	objection
	// verdict tells the recipient to stop, because its log conflicts with the sender's. Only a
	// leader sets this flag, after it has proved that it has a quorum without the recipient.
	verdict
)

// summaryField is the number of the protobuf field that carries the log summary in a Raft message.
// An incompatible encoding must use another number.
const summaryField protowire.Number = 1000

func (s *summary) has(f summaryFlags) bool { return s.flags&f != 0 }

// attachTo adds the log summary to a message, as an unknown protobuf field.
func (s *summary) attachTo(msg *pb.Message) {
	var buffer [64]byte // large enough for a summary with a single epoch
	b := s.epochs.appendTo(appendNumbers(buffer[:0], uint64(s.flags), s.term, s.commit, s.last, s.voters))
	field := protowire.AppendTag(make([]byte, 0, len(b)+8), summaryField, protowire.BytesType)
	msg.ProtoReflect().SetUnknown(protowire.AppendBytes(field, b))
}

// summaryOf returns the log summary that is attached to a message. It returns false if the summary
// is missing or malformed.
func summaryOf(msg *pb.Message) (s summary, ok bool) {
	for b := []byte(msg.ProtoReflect().GetUnknown()); len(b) > 0; {
		number, kind, size := protowire.ConsumeField(b)
		if size < 0 {
			return s, false
		}
		if number == summaryField && kind == protowire.BytesType {
			value, _ := protowire.ConsumeBytes(b[protowire.SizeTag(number):size])
			epochs, err := parseNumbers(value, (*uint64)(&s.flags), &s.term, &s.commit, &s.last, &s.voters)
			if err == nil {
				s.epochs, err = parseHistory(epochs)
			}
			return s, err == nil
		}
		b = b[size:]
	}
	return s, false
}

// contradicts reports whether two logs cannot both come from a correct run of Raft.
func (s *summary) contradicts(other *summary) bool {
	index := min(s.bindingIndex(other), other.bindingIndex(s))
	return s.epochs.at(index).differs(other.epochs.at(index)) || s.epochs.reusesTerm(other.epochs)
}

// bindingIndex returns the index up to which the log s must agree with the committed entries of the
// other log.
//
// That is normally the commit index of s, because later entries may still be replaced. But a leader
// has every entry that was committed up to its term (Leader Completeness; thesis, section 3.6.1).
// So if s comes from the leader of other.term or of a later term, all of s must agree, and the
// result is its last index.
func (s *summary) bindingIndex(other *summary) uint64 {
	if s.leads(other.term) {
		return s.last
	}
	return s.commit
}

// leads reports whether this log summary comes from the leader of the given term or of a later one.
func (s *summary) leads(term uint64) bool { return s.has(fromLeader) && s.term >= term }
