package consensus

import (
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/cryptotest"

	"github.com/anishathalye/porcupine"
	"github.com/stretchr/testify/require"
	pb "go.etcd.io/raft/v3/raftpb"
)

// server is a simulated machine.
type server struct {
	id          uint64
	disk        *disk
	bootstrap   []uint64 // the initial voters; nil if the server joined later
	member      *Member  // nil while the server is down
	writes      []Write
	session     session
	image       map[Key]Record // a saved copy of the disk, for rollBack
	partitioned bool
	stopped     error  // why the member has stopped after a rollback
	served      bool   // whether the member has completed the read with the ID finalRead
	lastChange  uint64 // used only by the planted bug "replaced membership change stays pending"
}

// flight is a snapshot part on its way to another server.
type flight struct {
	task         *SnapshotTask
	from         *Member
	read, sealed bool
	part         SnapshotPart
}

// request is a client's pending request.
type request struct {
	id     uint64
	member *Member
	began  int64
	input  input
	known  uint64 // the highest index that any member had applied when the request began
}

// world simulates servers, clients, and the network in one goroutine.
type world struct {
	t               *testing.T
	rng             *rand.Rand
	plant           string // name of the deliberate bug that is enabled, if any; see plantedBugs
	rollbacks       bool   // whether disks are rolled back to earlier copies
	fixedMembership bool
	churn           bool // whether the membership changes often
	refusals        bool // whether members notice refused connections
	faulty          bool // whether faults are injected; world.heal clears it

	now      int64
	servers  []*server
	messages []*pb.Message
	flights  []*flight
	late     []*flight     // snapshot parts that can arrive twice, or after their sender has timed out
	echoes   []*pb.Message // requests and responses that can arrive again much later
	clients  []*request
	// abandoned holds the writes whose clients got no answer.
	abandoned []*request

	states    []map[Key]value  // the expected records after each log index
	inputs    map[uint64]input // the input of each request, by request ID
	applied   map[uint64]bool  // IDs of the proposals in the committed log
	history   []porcupine.Operation
	members   []*server // the servers in the final Raft configuration
	violation string    // the first violation found

	// These counters show that a run has exercised the code under test.
	answers, sessionReads, crashes, snapshots, incremental, voterChanges int
	diverged, lostEntries, readers                                       int
	noticedCrashes, falseAlarms                                          int
}

// testCapacity is small, so that members often need snapshots.
const testCapacity = 16

func newWorld(t *testing.T, seed uint64, plant string, rollbacks bool) *world {
	// This makes Raft's random election timeouts reproducible.
	cryptotest.SetGlobalRandom(t, seed)
	w := &world{t: t, rng: rand.New(rand.NewPCG(seed, 1)), plant: plant, faulty: true, clients: make([]*request, 4), states: []map[Key]value{{}, {}}}
	w.rollbacks, w.fixedMembership = rollbacks, rollbacks && seed%2 == 0
	w.inputs, w.applied, w.churn = map[uint64]input{}, map[uint64]bool{}, seed%4 == 3
	w.refusals = plant == "" && seed%3 != 0
	bootstrap := [][]uint64{{1}, {1, 2, 3}, {1, 2, 3, 4, 5}}[w.rng.IntN(3)]
	for range bootstrap {
		w.add(bootstrap)
	}
	return w
}

// add starts a new server.
func (w *world) add(bootstrap []uint64) *server {
	s := &server{id: uint64(len(w.servers) + 1), disk: newDisk(), bootstrap: bootstrap}
	w.plantInDisk(s.disk)
	w.servers = append(w.servers, s)
	w.start(s)
	return s
}

// operate makes a random membership change or leadership transfer if the server is the leader.
func (w *world) operate(s *server) {
	if s.member == nil || !s.member.IsLeader() || w.fixedMembership {
		return
	}
	voters, learners := s.member.Members()
	switch {
	case len(learners) > 0 && w.rng.IntN(4) > 0:
		// Any subset of the members can become the voters, with or without the leader.
		all := slices.Concat(voters, learners)
		w.rng.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
		if w.rng.IntN(2) == 0 {
			all = all[:1+w.rng.IntN(len(all))]
		}
		if s.member.SetVoters(all) == nil {
			w.voterChanges++
		}
	case len(voters) < 3 || len(voters) < 5 && w.rng.IntN(2) == 0:
		if len(w.servers) < 9 {
			_ = s.member.AddLearner(w.add(nil).id)
		}
	case w.rng.IntN(2) == 0:
		s.member.TransferLeadership(voters[w.rng.IntN(len(voters))])
	default:
		_ = s.member.Remove(voters[w.rng.IntN(len(voters))])
	}
	w.advance(s)
}

func (w *world) start(s *server) {
	m, err := Open(Config{ID: s.id, Records: s.disk, Voters: s.bootstrap, LogCapacity: testCapacity})
	require.NoError(w.t, err)
	s.member, s.lastChange = m, 0
	w.plantAtStart(s)
	w.checkConfigurationLag(m)
}

func (w *world) crash(s *server) {
	w.crashes++
	s.disk.crash(w.rng.IntN(len(s.disk.changes) + 1))
	s.disk.broken = false
	for i, c := range w.clients {
		if c != nil && c.member == s.member {
			w.abandon(i)
		}
	}
	s.member, s.writes = nil, nil
	if w.plant == "restored backup" {
		old := s.image
		if s.image = maps.Clone(s.disk.now); old != nil {
			s.disk.now, s.disk.stable = maps.Clone(old), old
		}
	}
}

// restart replaces a member with a new instance at once, as happens after the repair of a record.
// The connections survive the restart. The new instance can therefore receive delayed messages that
// were meant for the old instance, even while it handles a client's first request.
func (w *world) restart(s *server, client int) {
	if s.member == nil {
		return
	}
	s.disk.sync(len(s.disk.changes))
	w.crash(s)
	w.start(s)
	s.partitioned = false
	if w.clients[client] != nil {
		w.abandon(client)
	}
	w.send(client, s, input{kind: reads, key: keys[w.rng.IntN(len(keys))]})
	for _, msg := range w.echoes {
		if msg.GetTo() == s.id && msg.GetType() == pb.MsgReadIndexResp {
			w.messages = slices.Insert(w.messages, 0, msg)
		}
	}
}

// failed handles an error that a member has returned, and reports whether err is not nil. If the
// cause is a broken disk, the server crashes, and the disk works again afterwards.
func (w *world) failed(s *server, err error) bool {
	if errors.Is(err, errBroken) {
		w.crash(s)
	} else if w.rollbacks && isRollbackError(err) {
		if s.stopped == nil && errors.Is(err, ErrDiverged) {
			w.diverged++
		} else if s.stopped == nil {
			w.lostEntries++
		}
		s.stopped = err
		s.disk.sync(len(s.disk.changes))
		w.crash(s)
	} else if err != nil {
		w.violation = err.Error()
	}
	return err != nil
}

// advance calls Member.Advance on a server's member, and performs the returned work.
func (w *world) advance(s *server) {
	if s.member == nil {
		return
	}
	w.plantInMember(s)
	work, err := s.member.Advance()
	if w.failed(s, err) {
		return
	}
	w.plantInMember(s)
	w.checkPendingChange(s.member)
	if !w.rollbacks {
		w.replay(s.member)
	}
	s.served = s.served || slices.Contains(work.Reads, finalRead)
	w.messages = append(w.messages, work.Send...)
	for _, task := range work.Snapshots {
		w.flights = append(w.flights, &flight{task: task, from: s.member})
	}
	if len(w.messages) > 20000 {
		w.violation, w.messages = "the members send messages without end", nil
	}
	s.writes = append(s.writes, work.Writes...)
	for _, r := range work.Results {
		for i, c := range w.clients {
			if c == nil || c.id != r.ID || c.member != s.member {
				continue
			}
			if r.Outcomes[0] == Replayed {
				w.abandon(i)
			} else {
				w.answer(i, output{outcome: r.Outcomes[0]})
			}
		}
	}
	for _, id := range work.Lost {
		for i, c := range w.clients {
			if c != nil && c.id == id && c.member == s.member {
				w.abandon(i)
			}
		}
	}
	for _, id := range work.Reads {
		for i, c := range w.clients {
			if c != nil && c.id == id && c.member == s.member {
				w.answer(i, w.read(s, c.input.key))
			}
		}
	}
}

func (w *world) read(s *server, k Key) output {
	r := s.disk.now[k]
	return output{found: r.Index > 0 && !r.Removed, data: string(r.Data)}
}

func (w *world) answer(client int, o output) {
	c := w.clients[client]
	w.clients[client] = nil
	w.answers++
	w.servers[c.member.id-1].session.begin(c)
	w.history = append(w.history, porcupine.Operation{ClientId: client, Input: c.input, Output: o, Call: c.began, Return: w.now})
}

// abandon ends a request whose outcome is unknown.
func (w *world) abandon(client int) {
	c := w.clients[client]
	w.clients[client] = nil
	if c.input.kind != reads {
		w.abandoned = append(w.abandoned, c)
	}
}

func (w *world) request(client int) {
	s := w.servers[w.rng.IntN(len(w.servers))]
	// Clients prefer members that can answer. Otherwise all clients would soon be waiting in vain.
	if s.member == nil || (s.partitioned || !s.member.hasLeader()) && w.rng.IntN(100) > 0 {
		return
	}
	w.send(client, s, w.input(s))
}

// send passes the request of an idle client to a running member.
func (w *world) send(client int, s *server, in input) {
	c := &request{id: w.rng.Uint64(), member: s.member, began: w.now, input: in, known: uint64(len(w.states) - 1)}
	w.clients[client], w.inputs[c.id] = c, c.input
	if w.plant == "session without an answer" {
		w.servers[c.member.id-1].session.begin(c)
	}
	if c.input.kind == reads {
		if w.plant == "reads without a majority" {
			w.answer(client, w.read(s, c.input.key))
			return
		}
		s.member.ReadIndex(c.id)
	} else if s.member.Propose(c.id, c.input.change()) != nil {
		w.clients[client] = nil
		return
	}
	w.advance(s)
}

// deliver delivers, duplicates, or drops a message.
func (w *world) deliver(n int) {
	msg := w.messages[n]
	w.messages = slices.Delete(w.messages, n, n+1)
	from, to := w.servers[msg.GetFrom()-1], w.servers[msg.GetTo()-1]
	if from.partitioned || to.partitioned || to.member == nil {
		return
	}
	if w.rng.IntN(20) == 0 {
		w.messages = append(w.messages, msg) // The duplicate arrives later.
	}
	if msg.GetType() == pb.MsgSnap {
		w.snapshots++
	}
	if kind := msg.GetType(); kind == pb.MsgProp || kind == pb.MsgReadIndexResp {
		w.echoes = append(w.echoes[max(0, len(w.echoes)-maxEchoes):], msg)
	}
	to.member.Receive(w.plantInMessage(msg, to))
	w.advance(to)
}

// maxEchoes limits how many delivered messages are kept in order to be delivered again later.
const maxEchoes = 64

// advanceFlight moves a snapshot part to its next stage. The stages are SnapshotTask.Read,
// Member.SealSnapshotPart, and finally the delivery or loss of the part.
func (w *world) advanceFlight(n int) {
	f := w.flights[n]
	from, to := w.servers[f.from.id-1], w.servers[f.task.To-1]
	alive := from.member == f.from
	var err error
	switch {
	case !alive && !f.sealed:
	case !f.read:
		if f.read, err = true, f.task.Read(100); err == nil {
			return
		}
	case !f.sealed:
		if f.part, err = f.from.SealSnapshotPart(f.task); err == nil {
			f.sealed = true
			return
		}
	case to.member == nil || from.partitioned || to.partitioned || w.faulty && w.rng.IntN(50) == 0:
		err = errors.New("timeout")
		w.late = append(w.late, f)
	default:
		err = w.install(f)
		w.late = append(w.late, f)
		mayCrash := w.faulty && !w.rollbacks && to.member != nil
		if mayCrash && w.rng.IntN(10) == 0 {
			// The leader counts the part as delivered, although the recipient has not synced it.
			w.crash(to)
			w.start(to)
		}
	}
	w.flights = slices.Delete(w.flights, n, n+1)
	if alive {
		f.from.ReportSnapshot(f.task, err)
		w.advance(from)
	}
}

// install passes a snapshot part to its recipient.
func (w *world) install(f *flight) error {
	to := w.servers[f.task.To-1]
	if to.member == nil {
		return errors.New("unreachable")
	}
	if f.part.Index == 0 {
		w.incremental++
	}
	err := to.member.InstallSnapshotPart(w.plantInPart(f.part, to))
	if !errors.Is(err, errPartRefused) {
		w.failed(to, err)
	}
	return err
}

func (w *world) written(s *server) {
	for s.member != nil && len(s.writes) > 0 && isSynced(s.writes[0].Sync) {
		done := s.writes[0]
		s.writes = s.writes[1:]
		s.member.Written(done)
		w.advance(s)
	}
}

// refuseConnection often tells a member that its leader has crashed if that is true, and sometimes
// if it is not. Each member notices independently.
func (w *world) refuseConnection(s *server) {
	leader := s.member.raft.BasicStatus().Lead
	if !w.refusals || leader == 0 || leader == s.id {
		return
	}
	switch isDown := w.servers[leader-1].member == nil; {
	case isDown && w.rng.IntN(2) == 0:
		w.noticedCrashes++
		s.member.SuspectLeader(leader)
	case !isDown && w.rng.IntN(10) == 0:
		w.falseAlarms++
		s.member.SuspectLeader(leader)
	}
}

// step performs one random event.
func (w *world) step() {
	w.now++
	s := w.servers[w.rng.IntN(len(w.servers))]
	client := w.rng.IntN(len(w.clients))
	if w.rollbacks {
		w.rollBack(s)
	} else {
		w.readInSession(s, keys[w.now%int64(len(keys))])
	}
	switch n := w.rng.IntN(10000); {
	case n < 500:
		if s.member != nil {
			s.member.Tick()
			w.refuseConnection(s)
			w.advance(s)
		}
	case n < 6500:
		if len(w.messages) > 0 {
			// Older messages are more likely to be delivered first.
			w.deliver(min(w.rng.IntN(len(w.messages)), w.rng.IntN(len(w.messages)), w.rng.IntN(len(w.messages))))
		}
	case n < 8500:
		s.disk.sync(w.rng.IntN(len(s.disk.changes) + 1))
		w.written(s)
	case n < 9500:
		if w.clients[client] == nil {
			w.request(client)
		}
	case n < 9510:
		if w.clients[client] != nil {
			w.abandon(client)
		}
	case n < 9550:
		if len(w.echoes) > 0 {
			w.messages = append(w.messages, w.echoes[w.rng.IntN(len(w.echoes))])
		}
	case n < 9555:
		w.restart(s, client)
	case n < 9560:
		if s.member != nil {
			w.failed(s, s.member.log.discard(s.member.log.applied.index-w.rng.Uint64N(3), 0, 1+w.rng.Uint64N(testCapacity)))
		}
	case n < 9600:
		if len(w.late) > 0 {
			_ = w.install(w.late[w.rng.IntN(len(w.late))])
		}
	case n < 9700 && w.churn:
		w.operate(s)
	case n < 9915:
		if len(w.flights) > 0 {
			w.advanceFlight(w.rng.IntN(len(w.flights)))
		}
	case n < 9935:
		// Simulate a pause of minutes, during which the member forgets the IDs of old proposals.
		if s.member != nil {
			s.member.requests.expire(s.member.requests.rotated+dedupTicks, s.member.log.last())
		}
	case n < 9952:
		if s.member != nil {
			w.failed(s, s.member.EraseTombstones(keys[w.rng.IntN(len(keys)):]))
		}
	case n < 9957:
		if s.member != nil {
			w.crash(s)
		}
	case n < 9967:
		w.operate(s)
	case n < 9968:
		s.disk.broken = s.member != nil
	case n < 9985:
		if s.member == nil {
			w.start(s)
		}
	case n < 9990:
		s.partitioned = true
	default:
		s.partitioned = false
	}
}
