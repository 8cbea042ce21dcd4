package porttest

import (
	"net"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAddressIsReservedAndUsable(t *testing.T) {
	address := Address(t)
	_, err := reserve(address)
	require.Error(t, err)
	l, err := net.Listen("tcp4", address)
	require.NoError(t, err)
	require.NoError(t, l.Close())
}
