package cluster

import (
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/elliptics-registry/elliptics-registry/internal/testing/longtest"
)

func TestReplacementAwaitsItsPromotion(t *testing.T) {
	longtest.SkipConcurrent(t)
	simulate(t, 3, func(t *testing.T, s *site) {
		s.form(s.names...)
		s.write(s.names[0], 0)
		lost := s.names[1]
		s.stop(lost)
		s.dirs[lost] = s.newDir()
		s.restart(lost, s.names...)
		replacement := s.at(lost)
		require.Eventually(t, func() bool { return replacement.Self().Complete && !replacement.AwaitsPromotion() }, time.Minute, time.Millisecond)

		s.kill(s.names[2])
		s.write(lost, 1)
		s.requireWritten(s.names[0], 2)
	})
}

func TestSpareLearnerAwaitsNoPromotion(t *testing.T) {
	longtest.Skip(t)
	for _, machines := range []int{2, 4} {
		t.Run(strconv.Itoa(machines), func(t *testing.T) {
			simulate(t, machines, func(t *testing.T, s *site) {
				s.form(s.names...)
				require.Len(t, s.withRole(RoleLearner), 1)
				for _, name := range s.names {
					require.False(t, s.at(name).AwaitsPromotion(), name)
				}
			})
		})
	}
}

// The second of three machines cannot vote before the third one is in sync.
func TestLearnerAwaitsNoPromotionThatIsBlocked(t *testing.T) {
	longtest.Skip(t)
	simulate(t, 2, func(t *testing.T, s *site) {
		s.form(s.names...)
		learner := s.at(s.withRole(RoleLearner)[0])
		require.NoError(t, learner.add(t.Context(), joinRequest{Member: newID(), Name: s.addMachine()}))
		time.Sleep(10 * time.Second)
		require.Len(t, learner.Watched().Machines, 3)
		require.False(t, learner.AwaitsPromotion())
	})
}
