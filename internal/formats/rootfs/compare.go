package rootfs

// Change is a path that differs between two file systems. From is nil if it was added, and To is
// nil if it was removed.
type Change struct{ From, To *File }

// Compare lists the changes between two lists of files. All lists are sorted by path.
func Compare(from, to []File) (changes []Change) {
	for len(from) > 0 || len(to) > 0 {
		var c Change
		if len(from) > 0 && (len(to) == 0 || from[0].Path <= to[0].Path) {
			c.From = &from[0]
		}
		if len(to) > 0 && (len(from) == 0 || to[0].Path <= from[0].Path) {
			c.To = &to[0]
		}
		if c.From != nil {
			from = from[1:]
		}
		if c.To != nil {
			to = to[1:]
		}
		if c.From == nil || c.To == nil || len(c.Aspects()) > 0 {
			changes = append(changes, c)
		}
	}
	return changes
}

// Path returns the path that has changed.
func (c Change) Path() string {
	if c.To != nil {
		return c.To.Path
	}
	return c.From.Path
}

// Growth returns the difference in size, which is negative if the file has shrunk.
func (c Change) Growth() (bytes int64) {
	if c.To != nil {
		bytes += c.To.Size
	}
	if c.From != nil {
		bytes -= c.From.Size
	}
	return bytes
}

// Aspects names what differs in a path that both file systems have: "type", or any of "content",
// "link", "mode", and "owner". Times never count.
func (c Change) Aspects() (aspects []string) {
	from, to := c.From, c.To
	if from == nil || to == nil {
		return nil
	}
	if from.Type != to.Type {
		return []string{"type"}
	}
	if from.Type != Directory && from.content != to.content {
		aspects = append(aspects, "content")
	}
	if from.Link != to.Link || from.HardLink != to.HardLink {
		aspects = append(aspects, "link")
	}
	if from.Mode != to.Mode {
		aspects = append(aspects, "mode")
	}
	if from.UID != to.UID || from.GID != to.GID {
		aspects = append(aspects, "owner")
	}
	return aspects
}
