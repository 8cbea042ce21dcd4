package delta

const (
	// nearby is how many tokens from the end of the last match count as near.
	nearby       = 1 << 15
	nearHashBits = 16
	// lookAhead is how many tokens are added to matcher.near at a time.
	lookAhead = 256
)

// These estimate the size of a copy instruction in bits, for each way of finding a match. A distant
// match is charged more than its size, because it needs a seek, and another jump to return.
const (
	alignedMatchBits = 28
	nearMatchBits    = 40
	distantMatchBits = 128
)

// run holds consecutive tokens of one block of the target.
type run struct {
	tokens []token
	bounds []int64 // Token i occupies the target's bits from bounds[i] to bounds[i+1].
}

// match says that the tokens of a run from start up to end are also at a position of the base.
type match struct {
	start, end int
	position   int64
	saving     int64 // in bits
}

func (m match) count() int64 { return int64(m.end - m.start) }

// matcher finds the target's tokens in the base, greedily. Anchors find the right region anywhere
// in the base. They are too sparse for the short matches between frequent differences, such as the
// times in an archive, so a second table indexes every position that follows the last match.
type matcher struct {
	base    *baseTokens
	budget  *budget
	anchors anchorTable

	near      [1 << nearHashBits]uint32 // positions in the base, indexed by shortHash
	nearEnd   int64                     // the end of the positions that were added to near
	lastEnd   int64                     // the end of the last match in the base
	unmatched int64                     // the number of the target's tokens since that match
}

// findAll calls use for each match that saves more bits than its instruction costs.
func (m *matcher) findAll(r run, use func(match)) {
	m.budget.spend(len(r.tokens) * tokenCost)
	floor := 0 // the end of the last match in the run
	for i := 0; i+shortHashTokens <= len(r.tokens) && m.budget.err == nil; {
		best := m.bestMatch(r, floor, i)
		if best.saving <= 0 {
			i++
			m.unmatched++
			continue
		}
		use(best)
		i = best.end
		floor = best.end
		m.lastEnd = best.position + best.count()
		m.unmatched = 0
	}
}

// bestMatch returns the best match that includes token i, and no token before floor.
func (m *matcher) bestMatch(r run, floor, i int) (best match) {
	try := func(position, instructionBits int64) {
		if found := m.base.from(position); len(found) == 0 || found[0] != r.tokens[i] {
			return
		}
		candidate := m.extend(r.tokens, floor, match{start: i, end: i, position: position})
		candidate.saving = r.bounds[candidate.end] - r.bounds[candidate.start] - instructionBits
		if candidate.saving > best.saving {
			best = candidate
		}
	}
	if m.unmatched < nearby {
		// If a difference has replaced tokens one for one, the base continues at this position.
		aligned := m.lastEnd + m.unmatched
		try(aligned, alignedMatchBits)

		m.indexNear(aligned)
		position := int64(*m.nearSlot(r.tokens[i:]))
		if position != aligned && position > m.lastEnd-nearby && position < m.lastEnd+2*nearby {
			try(position, nearMatchBits)
		}
	}
	if position, ok := m.anchors.find(r.tokens[i:]); ok {
		try(position, distantMatchBits)
	}
	return best
}

func (m *matcher) nearSlot(tokens []token) *uint32 {
	return &m.near[shortHash(tokens)>>(64-nearHashBits)]
}

// indexNear keeps m.near filled from the last match until somewhat beyond a position.
func (m *matcher) indexNear(position int64) {
	if m.nearEnd < m.lastEnd || m.nearEnd > m.lastEnd+2*nearby {
		m.nearEnd = m.lastEnd
	}
	if m.nearEnd > position+lookAhead/2 {
		return
	}
	tokens := m.base.from(m.nearEnd)
	n := min(len(tokens), lookAhead)
	// The loop runs backward, so that the nearest of several equal sequences stays in the table.
	for i := min(n-1, len(tokens)-shortHashTokens); i >= 0; i-- {
		*m.nearSlot(tokens[i:]) = uint32(m.nearEnd) + uint32(i)
	}
	m.nearEnd += int64(n)
	m.budget.spend(n * hashCost)
}

// extend grows a match in both directions, but not below floor.
func (m *matcher) extend(tokens []token, floor int, c match) match {
	for {
		page := m.base.from(c.position + c.count())
		n := commonPrefix(page, tokens[c.end:])
		c.end += n
		m.budget.spend(n * compareCost)
		if n == 0 || n < len(page) {
			break
		}
	}
	for c.start > floor {
		m.budget.spend(hashCost)
		if before := m.base.from(c.position - 1); len(before) == 0 || before[0] != tokens[c.start-1] {
			break
		}
		c.start--
		c.position--
	}
	return c
}

func commonPrefix(a, b []token) (n int) {
	for n < len(a) && n < len(b) && a[n] == b[n] {
		n++
	}
	return n
}
