package wire

import (
	"encoding/binary"
	"fmt"
	"net/netip"
	"strconv"
	"strings"
)

// AddrSize is the length of an address in bytes.
const AddrSize = 32

// These are the address families, numbered as on Linux. FamilyUnix appears only in a Remote, never
// in an Addr, because an Addr is sent to other machines, which cannot reach a unix socket.
const (
	FamilyUnix = 1
	FamilyIPv4 = 2
	FamilyIPv6 = 10
)

// Addr is the address of a node: a raw Linux socket address of 28 bytes, its length, and its
// family. Addresses can be compared with ==.
type Addr [AddrSize]byte

// AddrFrom converts an address and a port. IPv4-mapped IPv6 becomes IPv4.
func AddrFrom(ap netip.AddrPort) Addr {
	var a Addr
	ip := ap.Addr().Unmap()
	binary.BigEndian.PutUint16(a[2:], ap.Port())
	if ip.Is4() {
		le.PutUint16(a[0:], FamilyIPv4)
		b := ip.As4()
		copy(a[4:], b[:])
		le.PutUint16(a[28:], 16)
		le.PutUint16(a[30:], FamilyIPv4)
		return a
	}
	le.PutUint16(a[0:], FamilyIPv6)
	b := ip.As16()
	copy(a[8:], b[:])
	le.PutUint16(a[28:], 28)
	le.PutUint16(a[30:], FamilyIPv6)
	return a
}

// IsZero reports whether a is all zero, which is never a valid address.
func (a Addr) IsZero() bool { return a == Addr{} }

// AddrPort returns the address in Go's form; ok is false when the family is neither IPv4 nor IPv6.
func (a Addr) AddrPort() (ap netip.AddrPort, ok bool) {
	port := binary.BigEndian.Uint16(a[2:])
	switch le.Uint16(a[30:]) {
	case FamilyIPv4:
		return netip.AddrPortFrom(netip.AddrFrom4([4]byte(a[4:8])), port), true
	case FamilyIPv6:
		return netip.AddrPortFrom(netip.AddrFrom16([16]byte(a[8:24])), port), true
	}
	return netip.AddrPort{}, false
}

// String returns `host:port:family`, as Elliptics writes addresses.
func (a Addr) String() string {
	ap, ok := a.AddrPort()
	if !ok {
		return fmt.Sprintf("address of family %d", le.Uint16(a[30:]))
	}
	return ap.Addr().String() + ":" + strconv.Itoa(int(ap.Port())) + ":" + strconv.Itoa(int(le.Uint16(a[30:])))
}

// Remote is an address as configured, before names are resolved.
type Remote struct {
	Host   string // a host name or an IP address; empty for FamilyUnix
	Port   uint16 // 0 for FamilyUnix
	Family int    // FamilyIPv4, FamilyIPv6 or FamilyUnix; 0 if Host may resolve to either IP family
	Path   string // a unix socket's path; empty for the other families
}

// unixPrefix is the prefix of a Remote that names a Unix socket.
const unixPrefix = "unix:"

// ParseRemote parses the address of a node, in one of these forms:
//
//   - `host:port:family`, where family 2 is IPv4 and 10 is IPv6. This form is split at its last two
//     colons, so brackets around an IPv6 literal are optional.
//   - `host:port` or `[::1]:port`. The family of a host name is determined when it is resolved.
//   - `unix:PATH`, for the unix socket of a node on this machine. Only embedded nodes have one.
//
// If the host is an IP address, the result has the family of that address, even if s names the
// other family.
func ParseRemote(s string) (Remote, error) {
	fail := func(why string) (Remote, error) {
		return Remote{}, fmt.Errorf("remote %q: %s; expected host:port:family with family 2 (IPv4) or 10 (IPv6), as in 127.0.0.1:1025:2, or unix:PATH", s, why)
	}
	if path, ok := strings.CutPrefix(s, unixPrefix); ok {
		if strings.HasPrefix(path, "@") {
			return fail("abstract sockets are not supported, because file permissions cannot protect them")
		}
		if path == "" || strings.IndexByte(path, 0) >= 0 {
			return fail("no path")
		}
		return Remote{Family: FamilyUnix, Path: path}, nil
	}
	if strings.Contains(s, "/") {
		return fail("it is a URL or a path, not an address")
	}
	host := ""
	port := ""
	family := ""
	given := true
	if strings.Count(s, ":") == 1 || strings.HasSuffix(s[:strings.LastIndexByte(s, ':')+1], "]:") {
		host, port, _ = strings.CutLast(s, ":")
		given = false
	} else {
		var ok bool
		if s, family, ok = strings.CutLast(s, ":"); !ok {
			return fail("no port")
		}
		host, port, _ = strings.CutLast(s, ":")
	}
	if strings.HasPrefix(host, "[") && strings.HasSuffix(host, "]") {
		host = host[1 : len(host)-1]
	}
	if host == "" {
		return fail("no host or no port")
	}
	p, err := strconv.ParseUint(port, 10, 16)
	if err != nil || p == 0 {
		return fail("bad port " + strconv.Quote(port))
	}
	r := Remote{Host: host, Port: uint16(p)}
	ip, err := netip.ParseAddr(host)
	switch {
	case given && family != "2" && family != "10":
		return fail("bad family " + strconv.Quote(family))
	case strings.ContainsAny(host, "[]") || err != nil && strings.Contains(host, ":"):
		return fail("bad host " + strconv.Quote(host))
	case ip.Is4() || err != nil && family == "2":
		r.Family = FamilyIPv4
	case ip.Is6() || family == "10":
		r.Family = FamilyIPv6
	}
	return r, nil
}

// Dial returns the arguments for net.Dial.
func (r Remote) Dial() (network, address string) {
	switch r.Family {
	case FamilyUnix:
		return "unix", r.Path
	case FamilyIPv4:
		network = "tcp4"
	case FamilyIPv6:
		network = "tcp6"
	default:
		network = "tcp"
	}
	host := r.Host
	if strings.Contains(host, ":") {
		host = "[" + host + "]"
	}
	return network, host + ":" + strconv.Itoa(int(r.Port))
}

// String returns the form that ParseRemote reads.
func (r Remote) String() string {
	if r.Family == FamilyUnix {
		return unixPrefix + r.Path
	}
	s := r.Host + ":" + strconv.Itoa(int(r.Port))
	if r.Family == 0 {
		return s
	}
	return s + ":" + strconv.Itoa(r.Family)
}
