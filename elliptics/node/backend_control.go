package node

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/elliptics-registry/elliptics-registry/elliptics/wire"
)

// backendControl executes BACKEND_CONTROL and replies with the resulting state of the backend. If
// the change is refused, an error packet follows that reply. Only a change of the ring IDs survives
// a restart of the node.
func backendControl(r *request) wire.Status {
	n := r.conn.node
	var ask wire.BackendControl
	if err := ask.Decode(r.payload()); err != nil {
		return wire.ErrInvalid
	}
	b := n.backend(ask.Backend)
	if b == nil {
		return wire.ErrInvalid
	}
	s := wire.ErrInProgress
	if b.control.TryLock() {
		s = b.change(&ask)
		b.control.Unlock()
	}
	level := slog.LevelInfo
	if s == wire.OK {
		switch ask.Command {
		case wire.BackendDisable, wire.BackendReadOnly, wire.BackendSetIDs, wire.BackendSetDelay:
			level = slog.LevelWarn // this change can make records unavailable to clients
		}
	}
	n.log.Log(context.Background(), level, "a client changed a backend", "client", r.conn.name, "backend", b.id, "group", b.group,
		"change", ask.Command.String(), "status", int(s))
	now := packet{hdr: r.answer(), body: &wire.BackendStatuses{Backends: []wire.BackendStatus{b.status()}}}
	if s == wire.OK {
		r.send(now)
	} else {
		r.sendMore(now)
		r.ack(s)
	}
	return s
}

// maxDelay limits the artificial delay that BACKEND_CONTROL can add to each request. Without a
// limit, disabling a backend could take arbitrarily long, because it waits for the delayed
// requests. One minute is still enough to make any client time out.
const maxDelay = time.Minute

// change executes a BACKEND_CONTROL command. The caller must hold b.control.
func (b *backend) change(ask *wire.BackendControl) wire.Status {
	switch ask.Command {
	case wire.BackendEnable:
		return b.enable()
	case wire.BackendDisable:
		return b.disable()
	case wire.BackendReadOnly, wire.BackendWritable:
		readOnly := ask.Command == wire.BackendReadOnly
		if b.readOnly.Swap(readOnly) == readOnly {
			return wire.ErrAlready
		}
		return wire.OK
	case wire.BackendSetDelay:
		if time.Duration(ask.Delay)*time.Millisecond > maxDelay {
			return wire.ErrInvalid
		}
		b.delay.Store(int64(ask.Delay) * int64(time.Millisecond))
		return wire.OK
	case wire.BackendSetIDs:
		return b.setIDs(ask.IDs)
	case wire.BackendStartDefrag:
		return b.startCompaction()
	case wire.BackendStopDefrag:
		return b.stopCompaction()
	}
	return wire.ErrNotSupported
}

// enable opens a disabled backend and announces it to clients.
func (b *backend) enable() wire.Status {
	if b.status().State == wire.BackendEnabled {
		return wire.ErrAlready
	}
	if err := b.open(); err != nil {
		b.node.log.Error("cannot enable a backend", "error", err)
		return wire.ErrIO
	}
	b.node.updateRing()
	b.node.pushIDs(b)
	return wire.OK
}

// disable closes an enabled backend and announces that to clients.
func (b *backend) disable() wire.Status {
	if b.status().State != wire.BackendEnabled {
		return wire.ErrAlready
	}
	b.setState(wire.BackendDeactivating)
	b.node.updateRing()
	b.node.pushIDs(b)
	if err := b.close(); err != nil {
		b.node.log.Error("closing a backend failed", "error", err)
		return wire.ErrIO
	}
	return wire.OK
}

// minReopenInterval limits how often reopenDamaged reopens a backend to rebuild the engine's index.
// Without this limit, a failing disk could cause one rebuild after another, and keep the backend
// unavailable.
const minReopenInterval = time.Hour

// reopenDamaged closes and reopens a backend when the engine's index of record locations is
// damaged, because opening rebuilds that index. Until it is rebuilt, some records cannot be found.
func (b *backend) reopenDamaged() {
	b.wasDamaged.Store(true)
	b.control.Lock()
	defer b.control.Unlock()
	select {
	case <-b.node.stopping:
		return
	default:
	}
	if b.node.cfg.checkClaim() != nil {
		return
	}
	if !b.reopened.IsZero() && time.Since(b.reopened) < minReopenInterval {
		return
	}
	b.reopened = time.Now()
	b.node.log.Warn("reopening a backend with a damaged index", "backend", b.id, "group", b.group)
	if b.disable() == wire.ErrAlready {
		return
	}
	// The disk may be failing only for a while, and must then need no restart.
	for pause := time.Second; b.enable() != wire.OK; pause = min(2*pause, time.Minute) {
		select {
		case <-b.node.stopping:
			return
		case <-time.After(pause):
		}
	}
	b.node.log.Info("reopened the backend", "backend", b.id, "group", b.group)
}

// setIDs moves a backend on the ring of its group and announces that to clients. The records stay
// where they are.
func (b *backend) setIDs(ids []wire.ID) wire.Status {
	if len(ids) == 0 || len(ids) > maxIDs {
		return wire.ErrInvalid
	}
	err := b.node.cfg.checkClaim()
	if err == nil {
		err = storeIDs(b.dir, ids)
	}
	if err != nil {
		b.node.log.Error("cannot change the ids of a backend", "backend", b.id, "error", err)
		return wire.ErrIO
	}
	b.mu.Lock()
	b.ids = ids
	enabled := b.state == wire.BackendEnabled
	b.mu.Unlock()
	if enabled {
		b.node.updateRing()
		b.node.pushIDs(b)
	}
	return wire.OK
}

// startCompaction starts a compaction right away, which frees the space of removed and replaced
// records.
func (b *backend) startCompaction() wire.Status {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case b.store == nil:
		return wire.ErrNotSupported
	case b.compact != nil:
		return wire.ErrAlready
	}
	ctx, cancel := context.WithCancel(b.node.ctx)
	b.compact = cancel
	b.users++
	store := b.store
	go func() { // the method close cancels this goroutine, and waits for it
		defer b.release()
		var err error
		if classifier := b.node.classifier.Load(); classifier != nil {
			err = store.CompactContent(ctx, *classifier)
		} else {
			err = store.Compact(ctx)
		}
		cancel()
		if err != nil && !errors.Is(err, context.Canceled) {
			b.node.log.Error("compaction failed", "backend", b.id, "group", b.group, "error", err)
		}
		b.mu.Lock()
		b.compact = nil
		b.mu.Unlock()
	}()
	return wire.OK
}

func (b *backend) stopCompaction() wire.Status {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.compact == nil {
		return wire.ErrAlready
	}
	b.compact()
	return wire.OK
}
