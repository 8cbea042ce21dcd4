package server

import (
	"encoding/json"
	"net"

	"github.com/elliptics-registry/elliptics-registry/internal/server/datadir"
)

// Listening is the address on which a running registry actually listens. Commands read this address
// from the data directory, because they may not know the registry's configuration and flags.
type Listening struct {
	Network string `json:"network"` // "tcp" or "unix"
	Address string `json:"address"`
	TLS     bool   `json:"tls"`
	// Local is a TCP address on loopback that serves LocalStatusPath and the health checks without
	// TLS. It is set only if Address requires a client certificate.
	Local string `json:"local,omitempty"`
}

// ReadListening returns the address of the registry that runs on a data directory. It fails if the
// address file is missing or invalid.
func ReadListening(dir string) (l Listening, err error) {
	b, err := datadir.Address.Read(dir)
	if err != nil {
		return l, err
	}
	return l, json.Unmarshal(b, &l)
}

// announce writes the address of the registry to the data directory, if the registry has one.
func (s *Server) announce(addr net.Addr) {
	if s.dir.Path == "" {
		return
	}
	c := s.config.HTTP
	at := Listening{Network: addr.Network(), Address: addr.String(), TLS: c.TLS.Certificate != "" || c.TLS.LetsEncrypt.CacheFile != ""}
	at.Local = s.listenLocally()
	b, err := json.Marshal(at)
	if err == nil {
		_ = s.dir.Remove(datadir.Address) // A killed registry's address must not outlast a failed write.
		err = s.dir.Write(datadir.Address, append(b, '\n'))
	}
	if err != nil { // This can happen on a full disk, for example.
		s.log.Warn("cannot store the registry's address: health needs --listen", "error", err)
	}
}
