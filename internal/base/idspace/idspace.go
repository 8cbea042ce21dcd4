// Package idspace steps through the 512-bit IDs of Elliptics, which are big-endian numbers on a
// ring.
package idspace

// Next returns id plus one. The highest ID is followed by the lowest.
func Next[ID ~[64]byte](id ID) ID {
	for i := len(id) - 1; i >= 0; i-- {
		id[i]++
		if id[i] != 0 {
			break
		}
	}
	return id
}

// Previous returns id minus one. The lowest ID is preceded by the highest.
func Previous[ID ~[64]byte](id ID) ID {
	for i := len(id) - 1; i >= 0; i-- {
		id[i]--
		if id[i] != 0xff {
			break
		}
	}
	return id
}
