package ops

import (
	"github.com/elliptics-registry/elliptics-registry/internal/admin/imageadmin"
	"github.com/elliptics-registry/elliptics-registry/internal/images/untagged"
)

// These are the operations on stored images.
var (
	Resolve          = Query[ResolveRequest, imageadmin.ResolvedName]{"commands/name"}
	List             = Query[ListRequest, *imageadmin.ListPage]{"commands/ls"}
	Deleted          = Query[DeletedRequest, *imageadmin.DeletionList]{"commands/deleted"}
	History          = Query[HistoryRequest, *imageadmin.History]{"commands/history"}
	Space            = Query[SpaceRequest, *imageadmin.SpaceReport]{"commands/du"}
	Remove           = Op[RemoveRequest, *imageadmin.Removals]{"commands/rm"}
	RemoveRepository = Op[RemoveRepositoryRequest, *imageadmin.RemovedRepository]{"commands/repository-rm"}
	Undelete         = Op[UndeleteRequest, *imageadmin.Restoration]{"commands/undelete"}
	Free             = Op[FreeRequest, imageadmin.FreedQuota]{"commands/free"}
	RemoveUntagged   = Op[CleanupRequest, untagged.Result]{"untagged/delete"}
	RestoreUntagged  = Op[CleanupRequest, untagged.Result]{"untagged/restore"}
)

// ResolveRequest asks for the stored name of a repository.
type ResolveRequest struct {
	Repository string `query:"repository"`
}

// ListRequest selects a page of tags or repositories.
type ListRequest struct {
	Within string `query:"within"`
	After  string `query:"after"`
}

// DeletedRequest selects the deletions in a repository or namespace, or all of them.
type DeletedRequest struct {
	Within string `query:"within"`
}

// HistoryRequest names a tag.
type HistoryRequest struct {
	Image string `query:"image"`
}

// SpaceRequest converts to and from imageadmin.SpaceQuery, which describes its fields.
type SpaceRequest struct {
	Within  string `query:"within"`
	Unique  bool   `query:"unique"`
	Exact   bool   `query:"exact"`
	Partial bool   `query:"partial"`
}

// RemoveRequest names images, each with a tag or a digest.
type RemoveRequest struct {
	Images []string `json:"image" param:"required,verbatim"` // REPOSITORY:TAG or REPOSITORY@DIGEST
	DryRun bool     `json:"dry_run,omitempty"`
	Yes    bool     `json:"yes,omitempty"` // also remove running images
}

// RemoveRepositoryRequest names the repository to remove.
type RemoveRepositoryRequest struct {
	Repository string `json:"repository" param:"required"`
	DryRun     bool   `json:"dry_run,omitempty"`
	Yes        bool   `json:"yes,omitempty"` // also remove running images
}

// UndeleteRequest names a deleted tag, image, or repository.
type UndeleteRequest struct {
	Image  string `json:"image" param:"required"` // REPOSITORY[:TAG][@DIGEST]
	DryRun bool   `json:"dry_run,omitempty"`
}

// FreeRequest names the repository whose deletions become permanent.
type FreeRequest struct {
	Repository string `json:"repository" param:"required"`
}

// CleanupRequest is one step of a cleanup of untagged images, or of its undo.
type CleanupRequest struct {
	Repository string `json:"repository" param:"required"` // the repository
	// The ID from the list or from an earlier response. By default, a deletion starts a new
	// cleanup, and a restore undoes the latest.
	Cleanup      string `json:"cleanup,omitempty"`
	DigestTagged bool   `json:"digest_tagged,omitempty"` // a deletion includes the images that have lost all tags but sha256-HEX
	// Done is the number of images in the earlier steps, for the page's progress bar.
	Done string `json:"-" form:"done"`
}
