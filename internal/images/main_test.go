package images_test

import (
	"testing"

	"github.com/elliptics-registry/elliptics-registry/internal/images/imagestest"
)

func TestMain(m *testing.M) { imagestest.Main(m) }
