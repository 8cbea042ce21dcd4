package observe

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestLoggedPathsOmitTheCodeOfAnInvitation(t *testing.T) {
	for _, separator := range []string{"#", "%23", "%2523", "/%23", "/", ""} {
		require.Equal(t, "/prefix/ui/invitation", withoutCode("/prefix/ui/invitation"+separator+"s3cr3t"))
	}
	require.Equal(t, "/v2/ui/invitations/tags/list", withoutCode("/v2/ui/invitations/tags/list"))
}
