package format

import (
	"bytes"
	"cmp"
	"crypto/sha512"
	"encoding/binary"
)

const ballotMagic = "ERb"

// BallotNumber is a Paxos proposal number. The zero value is lower than all others.
type BallotNumber struct {
	Timestamp Timestamp
	Proposer  uint64 // random, so that no two proposals have the same number
}

// Compare orders proposal numbers. Like cmp.Compare, it returns -1 if n is lower than o, 0 if they
// are equal, and +1 if n is higher.
func (n BallotNumber) Compare(o BallotNumber) int {
	return cmp.Or(cmp.Compare(n.Timestamp, o.Timestamp), cmp.Compare(n.Proposer, o.Proposer))
}

// Ballot is the Paxos acceptor state of one group: its promise to accept no proposal below
// Promised, and the last proposal that it accepted. A ballot must never be copied from one group to
// another.
type Ballot struct {
	Name     string // the ballot's key, stored so that readers can detect a ballot under the wrong key
	Promised BallotNumber
	Accepted BallotNumber // number of the last accepted proposal; zero if none was accepted
	Value    []byte       // the accepted value
}

// Encode returns the ballot as it is stored.
func (b *Ballot) Encode() []byte {
	e := beginFrame(ballotMagic)
	e = appendBytes(e, b.Name)
	for _, n := range []BallotNumber{b.Promised, b.Accepted} {
		e = binary.AppendUvarint(e, uint64(n.Timestamp))
		e = binary.AppendUvarint(e, n.Proposer)
	}
	return endFrame(appendBytes(e, b.Value))
}

// Sum returns the SHA-512 of the encoded ballot, for use as the condition of a compare-and-swap
// write.
func (b *Ballot) Sum() [sha512.Size]byte { return sha512.Sum512(b.Encode()) }

// DecodeBallot decodes a ballot. If the caller passes a non-empty name and the ballot has a
// different name, DecodeBallot returns ErrDamaged.
func DecodeBallot(name string, b []byte) (*Ballot, error) {
	d, err := decodeBallot(b)
	if err == nil && name != "" && d.Name != name {
		return nil, ErrDamaged
	}
	return d, err
}

func decodeBallot(b []byte) (*Ballot, error) {
	f, err := openFrame(ballotMagic, b)
	if err != nil {
		return nil, err
	}
	d := &Ballot{Name: string(f.bytes())}
	for _, n := range []*BallotNumber{&d.Promised, &d.Accepted} {
		n.Timestamp, n.Proposer = Timestamp(f.uint()), f.uint()
	}
	d.Value = append([]byte(nil), f.bytes()...)
	return d, f.err()
}

// BallotName returns the name stored in an encoded ballot.
func BallotName(b []byte) (string, error) {
	d, err := decodeBallot(b)
	if err != nil {
		return "", err
	}
	return d.Name, nil
}

// CompareVersions orders two versions of a record within one group. It returns a negative number if
// a is older than b. Ballots are ordered by Ballot.Promised, and then by Ballot.Accepted. Other
// records are ordered by timestamp, and then by their bytes; package quorum uses the same rule to
// compare a record's replicas in different groups.
func CompareVersions(flags uint64, aTime Timestamp, a []byte, bTime Timestamp, b []byte) int {
	if RecordKindOf(flags) == RecordBallot {
		x, xErr := decodeBallot(a)
		y, yErr := decodeBallot(b)
		if xErr == nil && yErr == nil {
			return cmp.Or(x.Promised.Compare(y.Promised), x.Accepted.Compare(y.Accepted))
		}
	}
	return cmp.Or(cmp.Compare(aTime, bTime), bytes.Compare(a, b))
}

const successionMagic = "ERv"

// Succession is the Paxos value that decides which version of a record comes next.
type Succession struct {
	Version Timestamp // timestamp of Record
	Record  []byte    // the encoded next version
	// Winners holds the random IDs of the proposers that won the most recent votes, newest first. A
	// proposer looks for its ID here to learn whether its version was chosen. Earlier winners are
	// kept because a proposer may miss the reply to its vote, and retry only after later versions
	// were decided.
	Winners []uint64
}

// maxWinners is the maximum length of Succession.Winners.
const maxWinners = 16

// Succeed returns the encoded Succession that follows s, with the given version and record. Its
// list of Winners begins with "winner", and continues with the most recent entries of s.Winners.
func (s *Succession) Succeed(version Timestamp, winner uint64, record []byte) []byte {
	b := beginFrame(successionMagic)
	b = binary.AppendUvarint(b, uint64(version))
	b = appendBytes(b, record)
	winners := append([]uint64{winner}, s.Winners...)
	winners = winners[:min(len(winners), maxWinners)]
	b = binary.AppendUvarint(b, uint64(len(winners)))
	for _, w := range winners {
		b = binary.AppendUvarint(b, w)
	}
	return endFrame(b)
}

// DecodeSuccession decodes the result of Succeed. On error, it returns an empty Succession.
func DecodeSuccession(b []byte) (*Succession, error) {
	s := new(Succession)
	f, err := openFrame(successionMagic, b)
	if err != nil {
		return s, err
	}
	s.Version = Timestamp(f.uint())
	s.Record = append([]byte(nil), f.bytes()...)
	for range f.count() {
		s.Winners = append(s.Winners, f.uint())
		if f.bad {
			break
		}
	}
	if err := f.err(); err != nil {
		return new(Succession), err
	}
	return s, nil
}
