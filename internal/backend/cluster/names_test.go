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

// forward starts a TCP proxy and returns its address. The proxy forwards each new connection to the
// address that the given atomic.Value holds at that moment.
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

// A name that resolves to the wrong machine can be corrected while the registries run.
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
	case <-time.After(time.Second):
		// By now, the starting machine has connected to the wrong machine.
	}
	to.Store(s.names[1])
	require.NoError(t, <-started)
	require.NoError(t, <-started)
	s.requireComplete(s.names...)
	s.write(s.names[0], 0)
	s.requireWritten(s.names[1], 1)
}

// An operator may leave out the port and the domain of a name, unless that is ambiguous.
func TestLookup(t *testing.T) {
	s := Status{Machines: []State{
		{ID: 0xa1, Name: "reg1.example.org"}, {ID: 0xa2, Name: "reg2.example.org"}, {ID: 0xa3, Name: "reg2.example.com"},
		{ID: 0xa4, Name: "reg3:5011"}, {ID: 0xa5, Name: "reg4", Leaving: true}, {ID: 0xa6, Name: "reg4"}, {ID: 0xa7, Name: "10.0.0.1"},
	}}
	for name, want := range map[string]ID{
		"reg1": 0xa1, "REG1.example.org:5010": 0xa1, "reg2.example.com": 0xa3, "reg3": 0xa4, "reg4": 0xa6, "a5": 0xa5, "10.0.0.1": 0xa7,
		"reg2": 0, "reg": 0, "10": 0, "": 0,
	} {
		m, err := s.lookup(name, func(m *State) bool { return !m.Leaving })
		if want == 0 {
			require.Error(t, err, name)
			continue
		}
		require.NoError(t, err, name)
		require.Equal(t, want, m.ID, name)
	}
}

func TestAddresses(t *testing.T) {
	names, err := addresses([]string{"REG2", " reg1 ", "10.0.0.1:5011", "fe80::1", "[::1]:5010", "reg1:5010"})
	require.NoError(t, err)
	require.Equal(t, []string{"10.0.0.1:5011", "[::1]:5010", "[fe80::1]:5010", "reg1:5010", "reg2:5010"}, names)
	require.Equal(t, `"10.0.0.1:5011", "::1", "fe80::1", "reg1" and "reg2"`, quoteAll(names))
	for _, wrong := range []string{"", "reg1 reg2", "reg1;reg2", "a<b>", "https://reg1", "reg1:port", "reg1:5010:2", "me@reg1", ":5010", "reg1:70000"} {
		_, err := addresses([]string{wrong})
		require.ErrorContains(t, err, "is not a valid machine name", wrong)
	}
}
