package cluster

import (
	"context"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// forward returns an address that forwards new connections to the address in to.
func forward(t *testing.T, to *atomic.Value) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		for {
			from, err := l.Accept()
			if err != nil {
				return
			}
			there, err := net.Dial("tcp", to.Load().(string))
			if err != nil {
				_ = from.Close()
				continue
			}
			go func() { _, _ = io.Copy(there, from); _ = there.Close() }()
			go func() { _, _ = io.Copy(from, there); _ = from.Close() }()
		}
	}()
	return l.Addr().String()
}

// A name that leads to the wrong machine can be corrected while the registries run.
func TestNameIsCorrected(t *testing.T) {
	s := newSite(t, 2)
	var to atomic.Value
	to.Store(s.names[0])
	names := []string{s.names[0], forward(t, &to)}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	started := make(chan error, 2)
	for _, name := range s.names {
		go func() { started <- s.start(ctx, name, names...) }()
	}
	select {
	case err := <-started:
		require.NoError(t, err)
		require.Fail(t, "a machine has started without the other")
	case <-time.After(time.Second): // it has connections to the wrong machine
	}
	to.Store(s.names[1])
	require.NoError(t, <-started)
	require.NoError(t, <-started)
	s.write(s.names[0], 0)
	s.requireWritten(s.names[1], 1)
}

// A machine is known by its whole name, or the part before the first dot if no other one has it.
func TestShortNames(t *testing.T) {
	r := roster{Members: []member{
		{ID: 1, Name: "one.example.org:5010"}, {ID: 2, Name: "two.example.org:5010"}, {ID: 3, Name: "two.example.com:5010"},
		{ID: 4, Name: "three:5011"}, {ID: 5, Name: "four.example.org:5010", Leaving: true},
	}}
	for name, want := range map[string]ID{"one": 1, "one.example.org": 1, "two.example.com": 3, "three": 4, "two": 0, "on": 0, "four": 0, "": 0} {
		got := ID(0)
		if m := r.called(name); m != nil {
			got = m.ID
		}
		require.Equal(t, want, got, name)
	}
}
