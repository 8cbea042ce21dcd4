package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"strconv"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/internal/claim"
	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
	"github.com/elliptics-registry/elliptics-registry/internal/engine"
)

// Config configures a node. Only Backends is required.
type Config struct {
	// Socket is the path, of any length, of a Unix socket for clients that run as the same user. If
	// Socket is empty, Open creates no socket, whereas OpenDir creates a socket in the data
	// directory.
	Socket string
	// Listen is the TCP address, as `host:port` with a literal IP address or "localhost". Port 0
	// selects a free port. If Listen is empty, the node does not listen on TCP. Beware that the
	// protocol does not authenticate clients, so every user of this machine can read, write, and
	// remove all records over TCP.
	Listen string
	// AllowRemote permits a Listen address that other machines can reach.
	AllowRemote bool

	// Peers lists other nodes, as host:port:family. This node advertises their addresses to its
	// clients, but never connects to those nodes itself. Host names are resolved every minute. The
	// list may include this node's own address.
	Peers []string

	// Backends are the backends that Open opens. At least one is required.
	Backends []Backend

	// AcceptLoss lets a node start even if backend files are missing or truncated, and the node
	// cannot tell which records were lost. It also lets OpenDir replace a missing group with an
	// empty one. Without AcceptLoss, both situations are errors.
	AcceptLoss bool
	// NoGaps makes the node refuse to start if a backend's log has a gap: a part so corrupted that
	// the node cannot tell which records it changed. By default, the node logs the gap and starts
	// with those records missing or stale. The default suits a group that clients compare with
	// other groups. Set NoGaps for a replica that must be exact.
	NoGaps bool

	// Sync selects when a write is acknowledged, and defaults to SyncAlways. If the mode syncs
	// periodically, the field SyncInterval sets the time between syncs.
	Sync         SyncMode
	SyncInterval time.Duration

	// MinFree is the disk space, in bytes, that each backend reserves so that deletions and similar
	// operations work on a full disk. The default is about 1/500 of the file system, but at least
	// 128 MiB and at most 1 GiB. Any value, even the default, is capped at 1/16 of the file system.
	MinFree int64

	// Budget is roughly how many bytes each backend is meant to store, or 0 if only the file system
	// limits it. A budget lowers the default of MinFree to a quarter of the budget, but not below
	// 32 MiB, and not below what the backend's existing files need.
	Budget int64

	// IndexShards is the number of shards in which each tag of the secondary indexes lists its
	// objects. It must never change after an index has been written. Default 16.
	IndexShards int

	// MaxRequest bounds the payload of one request, in bytes. If a client announces a larger
	// payload, the node replies with wire.ErrInvalid and closes the connection. Default 64 MiB.
	MaxRequest int64
	// MaxMemory limits the total payload memory, in bytes, of requests from clients in the node's
	// own process (see Dial). A request that would exceed this limit waits. The replies have a
	// separate budget of the same size. Default 64 MiB, and at least MaxRequest.
	MaxMemory int64
	// MaxPeerMemory sizes the payload memory, in bytes, that all external clients share. It is
	// separate from MaxMemory, so external and in-process clients never wait for each other's
	// memory. The node derives several smaller budgets from it, such as one for requests and one
	// for replies. A payload that is larger than its budget waits until it has the budget to
	// itself. Memory is allocated as bytes arrive, and a slow client loses its memory if others are
	// waiting. The default is 128 MiB, and the minimum is 1 MiB.
	MaxPeerMemory int64
	// MaxRecord limits the length of a record in bytes, including gaps and reserved space. A write
	// that exceeds it fails with wire.ErrInvalid. Default 1 TiB.
	MaxRecord int64

	// AuthCookie is the value that the node expects in the AUTH command, which servers send to each
	// other. It has at most 31 bytes. It gives no protection, because the node executes other
	// commands even if AUTH has failed.
	AuthCookie string

	// Logger receives the node's messages. By default, nothing is logged.
	Logger *slog.Logger

	// Intercept, if set, is called before each request and can inject a fault. It is for tests of
	// clients: see package ellipticstest.
	Intercept func(wire.Header) Fault

	// Starting is a context that aborts Open or OpenDir when it is canceled. Opening can be slow if
	// the engine must rebuild its index. By default, there is no time limit.
	Starting context.Context
	// Progress, if set, is called about once a second while Open or OpenDir replays the log of a
	// group, with the bytes read and the total.
	Progress func(group uint32, done, total int64)

	// AllowReadOnly lets OpenDir open a data directory on a read-only file system, such as a
	// failing disk or a snapshot. Writes and removals then fail with wire.ErrReadOnly. By default,
	// OpenDir fails on such a file system.
	AllowReadOnly bool

	// ReadOnly makes OpenDir treat the data directory as if it were on a read-only file system. No
	// file in it changes, and the node has no socket there.
	ReadOnly bool

	// readOnly is set if OpenDir has opened the data directory read-only.
	readOnly bool
	// claim is the claim of the data directory, or nil if OpenDir has not opened it for writing.
	claim *claim.Claim
	// used lists the groups that the data directory has held before. If the directory of such a
	// group is empty, the group's data counts as lost.
	used []uint32
	// tcp is the listener for the address Listen, if the caller has already opened it.
	tcp net.Listener

	// Tests set the following fields to override the package's constants receiveTimeout,
	// maxConnections, and maxBuffered.
	receiveTimeout time.Duration
	maxConnections int
	maxBuffered    uint64
	// engineOptions changes how a backend is stored, for tests of this package.
	engineOptions func(Backend, *engine.Options)
}

// Backend is a directory that holds the records of one group. If a group has several backends, each
// of them holds a part of the group's records.
type Backend struct {
	ID       uint32 // number of the backend within the node, below 1024
	Group    uint32
	Dir      string // created if it does not exist
	ReadOnly bool   // writes and removals fail with wire.ErrReadOnly
}

const (
	maxBackend         = 1024
	defaultIndexShards = 16
	defaultMaxRequest  = 64 << 20
	defaultMaxMemory   = 64 << 20
	defaultPeerMemory  = 128 << 20
	minPeerMemory      = 1 << 20
	defaultMaxRecord   = 1 << 40
)

// withDefaults validates c and sets the defaults.
func (c Config) withDefaults() (Config, error) {
	if c.Starting == nil {
		c.Starting = context.Background()
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if c.IndexShards == 0 {
		c.IndexShards = defaultIndexShards
	}
	if c.MaxRequest == 0 {
		c.MaxRequest = defaultMaxRequest
	}
	if c.MaxMemory == 0 {
		c.MaxMemory = max(defaultMaxMemory, c.MaxRequest)
	}
	if c.MaxPeerMemory == 0 {
		c.MaxPeerMemory = defaultPeerMemory
	}
	if c.MaxRecord == 0 {
		c.MaxRecord = defaultMaxRecord
	}
	if c.receiveTimeout == 0 {
		c.receiveTimeout = receiveTimeout
	}
	if c.maxConnections == 0 {
		c.maxConnections = maxConnections
	}
	if c.maxBuffered == 0 {
		c.maxBuffered = maxBuffered
	}
	if _, err := parsePeers(c.Peers); err != nil {
		return c, err
	}
	switch {
	case len(c.Backends) == 0:
		return c, errors.New("node: no backends; at least one group with its directory is needed")
	case c.IndexShards < 0 || c.IndexShards > 1<<16:
		return c, fmt.Errorf("node: %d index shards are out of range; expected 1 to 65536", c.IndexShards)
	case c.MaxRequest < minMaxRequest:
		return c, fmt.Errorf("node: MaxRequest of %d bytes is too small; at least %d are needed", c.MaxRequest, minMaxRequest)
	case c.MaxMemory < c.MaxRequest:
		return c, fmt.Errorf("node: MaxMemory of %d bytes is less than MaxRequest, %d bytes", c.MaxMemory, c.MaxRequest)
	case c.MaxPeerMemory < minPeerMemory:
		return c, fmt.Errorf("node: MaxPeerMemory of %d bytes is too small; at least %d are needed", c.MaxPeerMemory, minPeerMemory)
	case c.MaxRecord < c.MaxRequest:
		return c, fmt.Errorf("node: MaxRecord of %d bytes is less than MaxRequest, %d bytes", c.MaxRecord, c.MaxRequest)
	case len(c.AuthCookie) >= wire.AuthCookieSize:
		return c, fmt.Errorf("node: AuthCookie has %d bytes; the maximum is %d", len(c.AuthCookie), wire.AuthCookieSize-1)
	}
	seen := make(map[uint32]bool)
	dirs := make(map[string]uint32)
	for _, b := range c.Backends {
		other, used := dirs[b.Dir]
		switch {
		case b.ID >= maxBackend:
			return c, fmt.Errorf("node: backend number %d is too large; expected a number below %d", b.ID, maxBackend)
		case seen[b.ID]:
			return c, fmt.Errorf("node: backend %d is configured twice", b.ID)
		case b.Group == 0:
			return c, fmt.Errorf("node: backend %d has no group; groups are numbered from 1", b.ID)
		case b.Dir == "":
			return c, fmt.Errorf("node: backend %d (group %d) has no directory", b.ID, b.Group)
		case used:
			return c, fmt.Errorf("node: backends %d and %d have the same directory %s", other, b.ID, b.Dir)
		}
		seen[b.ID], dirs[b.Dir] = true, b.ID
	}
	return c, nil
}

// minMaxRequest is the lowest allowed MaxRequest. It is large enough for an iterator request with
// thousands of ranges, or a bulk read of thousands of keys.
const minMaxRequest = 1 << 20

// ErrRemoteAddress means that other machines can reach the listen address, but Config.AllowRemote
// is not set.
var ErrRemoteAddress = errors.New("other machines can reach it, and the protocol does not authenticate clients")

// resolve parses and validates Listen.
func (c *Config) resolve() (netip.AddrPort, error) {
	host, port, err := net.SplitHostPort(c.Listen)
	if err != nil {
		return netip.AddrPort{}, fmt.Errorf("node: listen address %q: %w; expected host:port, as in 127.0.0.1:1025", c.Listen, err)
	}
	n, err := strconv.ParseUint(port, 10, 16)
	if err != nil {
		return netip.AddrPort{}, fmt.Errorf("node: listen address %q: bad port %q; expected a number, 0 for any free port", c.Listen, port)
	}
	ip := netip.IPv6Unspecified()
	switch host {
	case "":
	case "localhost":
		ip = netip.AddrFrom4([4]byte{127, 0, 0, 1})
	default:
		ip, err = netip.ParseAddr(host)
		if err != nil {
			return netip.AddrPort{}, fmt.Errorf("node: listen address %q: the host must be an IP address or localhost, because it is advertised to clients", c.Listen)
		}
	}
	if !ip.IsLoopback() && !c.AllowRemote {
		return netip.AddrPort{}, fmt.Errorf("node: listen address %q: %w: use a loopback address, or set AllowRemote", c.Listen, ErrRemoteAddress)
	}
	return netip.AddrPortFrom(ip.Unmap(), uint16(n)), nil
}

// ErrLoss means that a node does not start because data is missing: see Config.AcceptLoss and
// Config.NoGaps.
var ErrLoss = engine.ErrLoss
