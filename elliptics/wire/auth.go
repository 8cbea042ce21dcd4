package wire

// AuthCookieSize is the length in bytes of Auth.Cookie, the string that the servers of a cluster
// share. The string is padded with zeros, and at least its last byte is zero.
const AuthCookieSize = 32

// Auth is the payload of AUTH, which servers of a cluster send to each other. It provides no
// security.
type Auth struct {
	Cookie [AuthCookieSize]byte
	Flags  uint64
}

const authSize = 64

// Append appends the 64-byte encoding of the receiver to dst.
func (a *Auth) Append(dst []byte) []byte {
	dst = append(dst, a.Cookie[:]...)
	dst = le.AppendUint64(dst, a.Flags)
	return append(dst, make([]byte, 24)...)
}

// Decode decodes src into the receiver. The encoding must fill all of src.
func (a *Auth) Decode(src []byte) error {
	if len(src) != authSize {
		return malformed("cookie has %d bytes, %d expected", len(src), authSize)
	}
	copy(a.Cookie[:], src)
	a.Flags = le.Uint64(src[AuthCookieSize:])
	return nil
}
