package elliptics

import "context"

// Checker determines how many groups of a request must succeed.
type Checker int

// These are the checkers that a session can use. They correspond to the checkers of the original
// Elliptics client.
const (
	One    Checker = iota // at least one group must succeed
	Quorum                // more than half of the groups must succeed
	All                   // every group must succeed
)

func (c Checker) String() string {
	return map[Checker]string{One: "one", Quorum: "quorum", All: "all"}[c]
}

// Need returns how many of total groups must succeed.
func (c Checker) Need(total int) int {
	switch c {
	case One:
		return 1
	case All:
		return total
	}
	return total/2 + 1
}

// GroupResult is the result of a request in one group.
type GroupResult struct {
	Group uint32
	Info  FileInfo // the record's size, timestamp, and location; set for successful writes and lookups
	Err   error
}

// inAllGroups runs a request in all groups in parallel and waits for all of them; the session's
// timeout bounds each request. It starts no goroutine for a single group.
func (s *Session) inAllGroups(ctx context.Context, op string, key Key, request func(group uint32) (FileInfo, error)) ([]GroupResult, error) {
	if len(s.groups) == 0 {
		return nil, s.noGroups(op, key)
	}
	results := make([]GroupResult, len(s.groups))
	if len(s.groups) == 1 {
		g := s.groups[0]
		info, err := request(g)
		results[0] = GroupResult{g, info, err}
		return results, err
	}
	done := make(chan struct{}, len(s.groups))
	for i, g := range s.groups {
		go func() {
			info, err := request(g)
			results[i] = GroupResult{g, info, err}
			done <- struct{}{}
		}()
	}
	for range s.groups {
		<-done // Cannot block forever, because every request honors ctx and the timeout.
	}
	return results, s.checkResults(op, key, results)
}

// checkResults returns an error unless enough groups succeeded for the checker.
func (s *Session) checkResults(op string, key Key, results []GroupResult) error {
	ok := 0
	for _, r := range results {
		if r.Err == nil {
			ok++
		}
	}
	need := s.checker.Need(len(results))
	if ok >= need {
		return nil
	}
	return &GroupsError{Op: op, Key: key, Need: need, OK: ok, Groups: results}
}

// inFirstGroup tries the groups in order until one succeeds. The error holds the error of each
// group.
func inFirstGroup[T any](ctx context.Context, s *Session, op string, key Key, request func(group uint32) (T, error)) (v T, err error) {
	if len(s.groups) == 0 {
		return v, s.noGroups(op, key)
	}
	var failed []GroupResult
	for _, g := range s.groups {
		if v, err = request(g); err == nil || ctx.Err() != nil {
			return v, err
		}
		failed = append(failed, GroupResult{Group: g, Err: err})
	}
	if len(failed) > 1 {
		err = &GroupsError{Op: op, Key: key, Need: 1, Groups: failed}
	}
	return v, err
}
