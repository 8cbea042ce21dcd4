package problem

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
)

func undismissed(ids []string, clients ...string) []Problem {
	var list []Problem
	for _, client := range clients {
		list = append(list, Refused.New(client, "stop it").DismissiblePart(client, fmt.Sprint(clients)))
	}
	Dismiss(list, ids)
	problems, _ := SplitNotices(list)
	return problems
}

func TestDismissalHoldsWhileOtherPartsChange(t *testing.T) {
	both := undismissed(nil, "Bob", "Carol")
	ids := []string{both[0].ID, both[1].ID}
	require.Empty(t, undismissed(ids, "Carol"))
	require.Equal(t, "Dave.", undismissed(ids, "Carol", "Dave")[0].Cause)

	ofEarlierVersion := Refused.New("", "").Dismissible("[Bob Carol]").ID
	require.Empty(t, undismissed([]string{ofEarlierVersion}, "Bob", "Carol"))
}

func TestOnlyListedWarningsAreDemoted(t *testing.T) {
	other, critical := Incomplete.New("a", "b"), Kind{"storage-full", Critical}.New("a", "b")
	list := []Problem{Refused.New("a", "b"), other.AsRefusal(), other, critical}
	Demote(list, []string{Refused.Code, critical.Code})
	problems, _ := SplitNotices(list)
	require.Equal(t, []Problem{other, critical}, problems)
}
