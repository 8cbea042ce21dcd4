package peers

import (
	"bytes"
	"io"
	"net"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"
	pb "go.etcd.io/raft/v3/raftpb"
)

// BenchmarkCall measures calls that send a body, with TLS and without.
func BenchmarkCall(b *testing.B) {
	discardBody := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { _, _ = io.Copy(io.Discard, r.Body) })
	keys := secretsOf(b, NewSecret())
	address := serve(b, &Server{Secrets: keys, Self: greet(2), Handler: discardBody})
	client := newClient(b, keys, 1)

	plain := &http.Server{Handler: discardBody}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(b, err)
	go func() { _ = plain.Serve(l) }()
	defer plain.Close()
	transport := &http.Transport{}
	defer transport.CloseIdleConnections()

	for _, size := range []struct {
		name  string
		bytes int
	}{{"100B", 100}, {"4MiB", 4 << 20}} {
		body := make([]byte, size.bytes)
		b.Run("tls/"+size.name, func(b *testing.B) {
			b.SetBytes(int64(size.bytes))
			b.ReportAllocs()
			for b.Loop() {
				resp, err := client.Call(b.Context(), address, "/", bytes.NewReader(body))
				require.NoError(b, err)
				resp.Body.Close()
			}
		})
		b.Run("plain/"+size.name, func(b *testing.B) {
			b.SetBytes(int64(size.bytes))
			b.ReportAllocs()
			for b.Loop() {
				r, err := http.NewRequestWithContext(b.Context(), http.MethodPost, "http://"+l.Addr().String(), bytes.NewReader(body))
				require.NoError(b, err)
				resp, err := transport.RoundTrip(r)
				require.NoError(b, err)
				resp.Body.Close()
			}
		})
	}
}

// BenchmarkSend measures the delivery of messages, one at a time and in batches.
func BenchmarkSend(b *testing.B) {
	secret := NewSecret()
	received := make(chan struct{}, maxQueue)
	address := listen(b, secret, 2, func(*pb.Message) { received <- struct{}{} })
	n := NewNetwork(newClient(b, secretsOf(b, secret), 1))
	defer n.Close()
	n.SetAddress(2, address)
	msg := &pb.Message{To: new(uint64(2)), From: new(uint64(1)), Term: new(uint64(3)), Entries: []*pb.Entry{{Index: new(uint64(4)), Data: make([]byte, 100)}}}
	n.Send(msg)
	<-received
	for name, batch := range map[string]int{"one": 1, "100": 100} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for i := 0; b.Loop(); i++ {
				if n.Send(msg); i%batch == batch-1 {
					for range batch {
						<-received
					}
				}
			}
		})
		for len(received) > 0 {
			<-received
		}
	}
}
