package permit_test

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/elliptics-registry/elliptics-registry/internal/images/permit"
)

func TestEveryCellIsDecided(t *testing.T) {
	for rule := range permit.NumRules {
		for way := range permit.NumWays {
			cell := permit.Of(rule, way)
			assert.NotZero(t, cell.Effect, "rule %d, way %d", rule, way)
			if cell.Effect != permit.Enforce && cell.Effect != permit.Ask {
				assert.NotEmpty(t, cell.Reason, "rule %d, way %d", rule, way)
			}
		}
	}
}
