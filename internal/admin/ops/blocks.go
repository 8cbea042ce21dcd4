package ops

import "github.com/elliptics-registry/elliptics-registry/internal/admin/blockadmin"

// These are the operations on blocks. Only the list includes those of the cache.
var (
	Blocked     = Query[None, *blockadmin.List]{"blocked"}
	PlanBlock   = Query[PlanBlockRequest, *blockadmin.Plan]{"block"}
	AddBlock    = Op[AddBlockRequest, *blockadmin.Plan]{"block/add"}
	RemoveBlock = Op[RemoveBlockRequest, *blockadmin.Lifted]{"block/rm"}
)

// PlanBlockRequest asks what a block would cover.
type PlanBlockRequest struct {
	Image   string `query:"image"`
	BuiltOn bool   `query:"built_on"`
}

// AddBlockRequest describes a new registry-wide block.
type AddBlockRequest struct {
	Image   string `json:"image" param:"required"`                                   // DIGEST, REPOSITORY:TAG, or REPOSITORY@DIGEST
	Reason  string `json:"reason" param:"required,blank" jsonschema:"maxLength=200"` // up to 200 bytes of text, which clients will see
	BuiltOn bool   `json:"built_on,omitempty"`                                       // also block the images that extend the image
	Yes     bool   `json:"yes,omitempty"`                                            // block the image even if the plan has concerns
}

// RemoveBlockRequest names a registry-wide block to lift.
type RemoveBlockRequest struct {
	Image   string `json:"image" param:"required"` // DIGEST, REPOSITORY:TAG, or REPOSITORY@DIGEST
	BuiltOn bool   `json:"built_on,omitempty"`     // also lift the block of the images that are built on it
	// Lift only the block of the images that are built on it, and keep that of the image.
	OnlyBuiltOn bool `json:"only_built_on,omitempty"`
}
