package elliptics

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

// These are aliases of the types in package wire that Session uses.
type (
	// Key is the 512-bit id of a record. Session.Key derives it from a name.
	Key = wire.ID
	// Time is a record's timestamp.
	Time = wire.Time
	// FileInfo describes a stored record and its location.
	FileInfo = wire.FileInfo
	// IOFlags are the flags of a storage request.
	IOFlags = wire.IOFlags
)

// ParseKey reads a raw key of 128 hexadecimal digits.
func ParseKey(s string) (Key, error) { return wire.ParseID(s) }

// Session holds the options of operations. It is immutable and cheap: the With methods return a
// modified copy. It is safe for concurrent use.
type Session struct {
	client    *Client
	groups    []uint32
	namespace string
	checker   Checker
	timeout   time.Duration
	timestamp Time
	userFlags uint64
	ioFlags   wire.IOFlags
	flags     wire.Flags
	traceID   uint64
	writeBack bool
	backend   *BackendRef // if set, the destination of all requests
}

// NewSession returns a session that reads from the groups in the given order, with no namespace,
// the checker Quorum, and the client's WaitTimeout.
func (c *Client) NewSession(groups ...uint32) *Session {
	return &Session{client: c, groups: slices.Clone(groups), checker: Quorum, timeout: c.cfg.WaitTimeout}
}

func (s *Session) with(change func(*Session)) *Session {
	c := *s
	change(&c)
	return &c
}

// WithGroups replaces the groups, which must not contain duplicates.
func (s *Session) WithGroups(groups ...uint32) *Session {
	return s.with(func(c *Session) { c.groups = slices.Clone(groups) })
}

// WithNamespace sets the namespace. Session.Key hashes the namespace along with a name, so the same
// name has a different key in each namespace.
func (s *Session) WithNamespace(namespace string) *Session {
	return s.with(func(c *Session) { c.namespace = namespace })
}

// WithChecker sets how many groups must succeed in an operation on several groups.
func (s *Session) WithChecker(checker Checker) *Session {
	return s.with(func(c *Session) { c.checker = checker })
}

// WithTimeout replaces Config.WaitTimeout for the session's requests; zero or less restores it.
func (s *Session) WithTimeout(d time.Duration) *Session {
	if d <= 0 {
		d = s.client.cfg.WaitTimeout
	}
	return s.with(func(c *Session) { c.timeout = d })
}

// WithTimestamp sets the timestamp of written records; zero means the time of the call.
func (s *Session) WithTimestamp(t Time) *Session {
	return s.with(func(c *Session) { c.timestamp = t })
}

// WithUserFlags sets the user flags, 64 arbitrary bits, of written records.
func (s *Session) WithUserFlags(flags uint64) *Session {
	return s.with(func(c *Session) { c.userFlags = flags })
}

// WithIOFlags sets the I/O flags that are sent with every read and write. It replaces any flags
// that the session had before.
func (s *Session) WithIOFlags(flags IOFlags) *Session {
	return s.with(func(c *Session) { c.ioFlags = flags })
}

// WithTraceID sets the id that identifies the requests in the servers' logs.
func (s *Session) WithTraceID(id uint64) *Session {
	return s.with(func(c *Session) { c.traceID = id })
}

// WithTrace enables full logging of the requests on the servers.
func (s *Session) WithTrace() *Session {
	return s.with(func(c *Session) { c.flags |= wire.FlagTrace })
}

// WithWriteBack enables read repair: a Read or ReadLatest of a whole record also writes it, with
// its timestamp and user flags, to the groups where it turned out to be missing or damaged.
// ReadLatest also writes it to the groups where it is outdated. The read waits for these writes.
// Beware: read repair restores records that were removed while a group was unreachable, because
// Elliptics keeps no tombstones.
func (s *Session) WithWriteBack(on bool) *Session {
	return s.with(func(c *Session) { c.writeBack = on })
}

// WithBackend sends all requests to one backend, whether it owns the keys or not, and sets the
// session's groups to the backend's group. It is meant for tools that check or repair data.
func (s *Session) WithBackend(b BackendRef) *Session {
	return s.with(func(c *Session) { c.groups, c.backend = []uint32{b.Group}, &b })
}

// Groups returns the session's groups.
func (s *Session) Groups() []uint32 { return slices.Clone(s.groups) }

// Key derives the key of a record from its name and the session's namespace.
func (s *Session) Key(name string) Key { return wire.HashID(s.namespace, name) }

// request sends one command to the owner of a key in one group.
func (s *Session) request(ctx context.Context, op string, group uint32, h wire.Header, attr *wire.IOAttr, data [][]byte) (*call, error) {
	o, c, err := s.connection(group, h.ID)
	var p *call
	var began time.Time
	if err == nil {
		s.address(&h, group, o)
		began = o.remote.stats.begin(1)
		p, err = c.send(ctx, h, attr, data, s.timeout)
		o.remote.stats.end(ctx, began, p, err)
		if err == nil {
			err = p.status()
		}
	}
	s.client.logRequest(ctx, requestLog{op, h.ID, group, o, began}, err)
	if err != nil {
		return nil, &Error{Op: op, Group: group, Remote: o.name(), Key: h.ID, Err: err}
	}
	return p, nil
}

// connection returns the owner of a key, and a connection to it.
func (s *Session) connection(group uint32, key Key) (route, *conn, error) {
	if err := s.client.ctx.Err(); err != nil {
		return route{}, nil, ErrClosed
	}
	o, err := s.owner(group, key)
	if err != nil {
		return route{}, nil, err
	}
	c := o.remote.conn(&key)
	if c == nil {
		return o, nil, fmt.Errorf("%w: the connection was lost a moment ago", wire.ErrNoRoute)
	}
	return o, c, nil
}

// address fills in the header fields that direct a request to the backend o in a group. It also
// adds the session's flags and trace ID.
func (s *Session) address(h *wire.Header, group uint32, o route) {
	if s.backend != nil {
		h.Flags |= wire.FlagDirect | wire.FlagDirectBackend
	}
	h.Group = group
	h.Backend = int32(o.backend)
	h.TraceID = s.traceID
	h.Flags |= s.flags | wire.FlagNeedAck
}

// owner returns the backend that receives the requests for a key.
func (s *Session) owner(group uint32, key Key) (route, error) {
	if b := s.backend; b != nil {
		r := s.client.remote(b.Remote)
		if r == nil {
			return route{}, fmt.Errorf("%w: node %s is not known", wire.ErrNoRoute, b.Remote)
		}
		return route{owner: owner{r, b.Backend}}, nil
	}
	table := s.client.routes.Load()
	owner, ok := table.owner(group, key)
	if !ok {
		return route{}, table.noRoute()
	}
	return owner, nil
}

// single sends a command as the method request does, and returns the first packet of the reply. It
// is for commands whose reply is a single packet.
func (s *Session) single(ctx context.Context, op string, group uint32, h wire.Header, attr *wire.IOAttr, data [][]byte) (packet, error) {
	p, err := s.request(ctx, op, group, h, attr, data)
	if err != nil {
		return packet{}, err
	}
	return p.single(), nil
}

func (s *Session) noGroups(op string, key Key) error {
	return fmt.Errorf("%s %s: %w: the session has no groups", op, key.Short(), wire.ErrNoRoute)
}

// Owner returns the backend that receives the requests for a key in a group.
func (s *Session) Owner(group uint32, key Key) (BackendRef, error) {
	o, err := s.owner(group, key)
	if err != nil {
		return BackendRef{}, &Error{Op: "route", Group: group, Key: key, Err: err}
	}
	return o.ref(group), nil
}
