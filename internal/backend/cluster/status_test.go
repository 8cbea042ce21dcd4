package cluster

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAdvice(t *testing.T) {
	up := func(name string, votes bool) State { return State{Name: name, Votes: votes, Complete: true} }
	away := func(name string) State { return State{Name: name, Votes: true, Error: "does not answer"} }
	failed := func(name string, full bool) State {
		return State{Name: name, Votes: true, Error: "cannot write", Failed: true, Full: full}
	}
	copying := func(name string) State { return State{Name: name, Done: 0.5} }
	for want, s := range map[string]Status{
		"The cluster takes no requests before all machines of the list have joined: start the others with the same command.": {Machines: []State{up("one", true)}},

		"None may fail: there is one machine. Run the same command on others, and they join.":                           {Formed: true, Machines: []State{up("one", true)}},
		"Only the copy on two may fail. With three machines, any one may.":                                              {Formed: true, Machines: []State{up("one", true), up("two", false)}},
		"None may fail now. Wait until two and three have copied everything.":                                           {Formed: true, Machines: []State{up("one", true), copying("two"), copying("three")}},
		"None may fail now. Make room on two: enlarge the disk, or delete images and run garbage-collect --now.":        {Formed: true, Machines: []State{up("one", true), {Name: "two", Votes: true, Full: true}, up("three", true)}},
		"None may fail now. Repair the disk of two, then restart the registry there.":                                   {Formed: true, Machines: []State{up("one", true), failed("two", false), up("three", true)}},
		"Nothing can be pushed or pulled. Make room on two and three: enlarge the disk, or remove other files from it.": {Formed: true, MayFail: -1, Machines: []State{up("one", true), failed("two", true), failed("three", true)}},

		"Any one machine may fail.": {Formed: true, MayFail: 1, Machines: []State{up("one", true), up("two", true), up("three", true)}},
		"Any 2 machines may fail.":  {Formed: true, MayFail: 2, Machines: make([]State, 5)},
		"None may fail now. Start three again. If it is lost, run the same command on an empty machine with its name, or remove it: elliptics-registry cluster remove three.":                            {Formed: true, Machines: []State{up("one", true), up("two", true), away("three")}},
		"Too few machines answer, so nothing can be pushed or pulled here: start two and three, or check the network to them. If they are lost for good, see elliptics-registry cluster recover --help.": {Formed: true, MayFail: -1, Machines: []State{up("one", true), away("two"), away("three")}},
	} {
		for i := range s.Machines {
			if s.Machines[i].Name == "" {
				s.Machines[i] = up("x", true)
			}
		}
		require.Equal(t, want, s.Advice())
	}
}

// Only machines that could take over count.
func TestMayFail(t *testing.T) {
	for name, c := range map[string]struct {
		two, three State
		want       int
	}{
		"all are complete":          {State{Complete: true}, State{Complete: true}, 1},
		"one is full":               {State{Complete: true}, State{Complete: true, Full: true}, 0},
		"one has a few bad sectors": {State{Complete: true}, State{Complete: true, ReadErrors: 3}, 1},
		"one has a failing disk":    {State{Complete: true}, State{Complete: true, ReadErrors: 500}, 0},
		"one is copying":            {State{Complete: true}, State{}, 0},
		"one has missed content":    {State{Complete: true, Missed: []ID{3}}, State{Complete: true}, 0},
		"two are copying":           {State{}, State{}, 0},
		"one is away, one copying":  {State{Error: "away"}, State{}, 0},
		"two are away":              {State{Error: "away"}, State{Error: "away"}, -1},
	} {
		c.two.ID, c.three.ID = 2, 3
		s := Status{Machines: []State{{ID: 1, Complete: true}, c.two, c.three}}
		s.count([]uint64{1, 2, 3})
		require.Equal(t, c.want, s.MayFail, name)
	}
}

func TestAddresses(t *testing.T) {
	names, err := addresses([]string{"two", " one ", "10.0.0.1:5011", "fe80::1", "[::1]:5010", "one:5010"})
	require.NoError(t, err)
	require.Equal(t, []string{"10.0.0.1:5011", "[::1]:5010", "[fe80::1]:5010", "one:5010", "two:5010"}, names)
	require.Equal(t, "10.0.0.1:5011, ::1, fe80::1, one and two", list(names))
	for _, wrong := range []string{"", "one two", "https://one", "one:port", "one:5010:2", "me@one", ":5010", "one:70000"} {
		_, err := addresses([]string{wrong})
		require.ErrorContains(t, err, "is no machine of a cluster", wrong)
	}
}

func TestCompareSettings(t *testing.T) {
	machines := []State{
		{Settings: map[string]string{"users": "a", "policy": "1"}}, {Settings: map[string]string{"users": "b", "policy": "1"}},
		{Settings: map[string]string{"users": "a", "policy": "1"}}, {Error: "does not answer"},
	}
	compareSettings(machines)
	require.Equal(t, []string{"users"}, machines[1].Differs)
	require.Equal(t, "is copying: 0 % compared; has other users than most", machines[1].String())
	for _, i := range []int{0, 2, 3} {
		require.Empty(t, machines[i].Differs)
	}
}

// A failing disk may hold the only copy, so the advice must not be to empty it.
func TestAdviceKeepsTheOnlyCopy(t *testing.T) {
	for _, m := range []State{{Error: "the disk does not answer", Failed: true}, {Complete: true, ReadErrors: 500}} {
		m.ID, m.Name = 1, "one"
		s := Status{Formed: true, Machines: []State{m}}
		s.count([]uint64{1})
		require.Contains(t, s.Advice(), "Repair the disk of one")
		require.NotContains(t, s.Advice(), "empty")
	}
}
