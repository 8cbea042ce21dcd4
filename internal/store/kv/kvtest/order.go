package kvtest

import (
	"context"
	"crypto/sha512"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/store/kv"
)

// operation is a read or a write. Writing the empty value is a removal.
type operation struct {
	key     string
	read    bool
	value   string
	replace string // if not empty, the write is conditional, and the current value must equal this string
}

// lost is the output of an operation whose outcome is unknown.
const lost = "lost"

// register is the sequential model of a record. The state "" means that the record is missing. A
// conditional write always succeeds on a missing record.
var register = porcupine.Model{
	Partition: func(history []porcupine.Operation) [][]porcupine.Operation {
		byKey := make(map[string][]porcupine.Operation)
		for _, op := range history {
			key := op.Input.(operation).key
			byKey[key] = append(byKey[key], op)
		}
		var parts [][]porcupine.Operation
		for _, part := range byKey {
			parts = append(parts, part)
		}
		return parts
	},
	Init: func() any { return "" },
	Step: func(state, input, output any) (bool, any) {
		op := input.(operation)
		now := state.(string)
		found := output.(string)
		switch {
		case op.read:
			return found == now, now
		case op.value == "":
			return found == lost || (found == "missing") == (now == ""), ""
		case op.replace != "" && now != "" && now != op.replace:
			return found == lost || found == "conflict", now
		}
		return found == lost || found == "", op.value
	},
}

func execute(ctx context.Context, s kv.Store, op operation) (string, error) {
	switch {
	case op.read:
		v, err := s.Read(ctx, 1, op.key, 0, 0)
		if kv.IsNotFound(err) {
			return "", nil
		}
		defer v.Release()
		return string(v.Data), err
	case op.value == "":
		err := s.Remove(ctx, 1, op.key)
		if kv.IsNotFound(err) {
			return "missing", nil
		}
		return "", err
	}
	w := kv.Write{Data: [][]byte{[]byte(op.value)}}
	if op.replace != "" {
		sum := sha512.Sum512([]byte(op.replace))
		w.IfSum = &sum
	}
	err := s.Write(ctx, 1, op.key, w)
	if kv.IsConflict(err) {
		return "conflict", nil
	}
	return "", err
}

// ErrUnavailable is returned by a store that is temporarily unavailable.
var ErrUnavailable = errors.New("the store is unavailable")

// CheckLinearizable runs three clients per store, which concurrently read and write the same
// records, and requires their history to be linearizable.
//
// An operation that returns ErrUnavailable or kv.ErrDegraded must have no effect. Any other error
// from stores[i] fails the test, unless mayFail(i) returns true. The outcome of a write with such a
// tolerated error is treated as unknown.
func CheckLinearizable(t *testing.T, operationsPerClient int, mayFail func(store int) bool, stores ...kv.Store) {
	t.Helper()
	var mu sync.Mutex
	var history []porcupine.Operation
	var users sync.WaitGroup
	began := time.Now()
	for user := range 3 * len(stores) {
		at := user % len(stores)
		rng := rand.New(rand.NewPCG(uint64(user), 7))
		users.Go(func() {
			last, client := "", user // the variable "last" holds the value that this client read most recently
			for i := range operationsPerClient {
				op := operation{key: fmt.Sprint("k", rng.IntN(3))}
				switch rng.IntN(8) {
				case 0, 1, 2:
					op.read = true
				case 3:
				case 4, 5:
					op.replace = last
					fallthrough
				default:
					op.value = fmt.Sprint(user, " ", i, strings.Repeat("x", rng.IntN(2)*rng.IntN(200_000)))
				}
				call := time.Since(began)
				out, err := execute(t.Context(), stores[at], op)
				end := int64(time.Since(began))
				if errors.Is(err, ErrUnavailable) || errors.Is(err, kv.ErrDegraded) {
					time.Sleep(10 * time.Millisecond)
					continue
				}
				if err != nil {
					if !mayFail(at) {
						t.Errorf("%+.60v: %v", op, err)
						return
					}
					if op.read {
						continue
					}
					out, end = lost, math.MaxInt64 // the write may still take effect
					client += 1000 * (i + 1)
				} else if op.read {
					last = out
				}
				mu.Lock()
				history = append(history, porcupine.Operation{ClientId: client, Input: op, Output: out, Call: int64(call), Return: end})
				mu.Unlock()
			}
		})
	}
	users.Wait()
	require.Equal(t, porcupine.Ok, porcupine.CheckOperationsTimeout(register, history, time.Minute))
}
