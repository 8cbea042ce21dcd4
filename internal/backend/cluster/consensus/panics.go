package consensus

import "fmt"

// guard calls f, and converts the panics with which Raft reports a storage failure or a broken
// invariant into errors.
func (m *Member) guard(f func() error) (err error) {
	defer func() {
		r := recover()
		if r == nil {
			return
		}
		if p, ok := r.(raftPanic); ok {
			err = p
		}
		if m.log.failure != nil {
			err = m.log.failure
		}
		if err == nil {
			panic(r)
		}
	}()
	return f()
}

type raftPanic string

func (p raftPanic) Error() string { return "raft: " + string(p) }

// logger turns Raft's fatal messages into panics that guard recovers, and discards all other
// messages.
type logger struct{}

func (logger) Debug(...any)              {}
func (logger) Debugf(string, ...any)     {}
func (logger) Error(...any)              {}
func (logger) Errorf(string, ...any)     {}
func (logger) Info(...any)               {}
func (logger) Infof(string, ...any)      {}
func (logger) Warning(...any)            {}
func (logger) Warningf(string, ...any)   {}
func (logger) Fatal(v ...any)            { panic(raftPanic(fmt.Sprint(v...))) }
func (logger) Fatalf(f string, v ...any) { panic(raftPanic(fmt.Sprintf(f, v...))) }
func (logger) Panic(v ...any)            { panic(raftPanic(fmt.Sprint(v...))) }
func (logger) Panicf(f string, v ...any) { panic(raftPanic(fmt.Sprintf(f, v...))) }
