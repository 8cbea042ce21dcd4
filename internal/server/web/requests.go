package web

// These types declare the bodies of the routes that are not in package ops, as that package
// describes. Their handlers read the parameters by name.

// FreeSpaceRequest makes deletions permanent.
type FreeSpaceRequest struct {
	Repository []string `json:"repository" param:"required"` // up to 100 repositories
	// Images that were deleted after this time stay restorable. Send the field read of the preview.
	Before string `json:"before" jsonschema:"format=date-time"`
}

// DeleteRequest deletes tags and images.
type DeleteRequest struct {
	Repository string `json:"repository" param:"required"` // the repository
	// Tags to delete with their images, unless another tag or an index needs the image. TAG@DIGEST
	// requires the tag to have that digest.
	Tag    []string `json:"tag"`
	Untag  []string `json:"untag"`         // tags to delete without their images, as TAG or TAG@DIGEST
	Digest []string `json:"digest"`        // images to delete with all their tags
	Yes    bool     `json:"yes,omitempty"` // also delete running images
}

// UndeleteRequest restores tags and images, or moves a tag back.
type UndeleteRequest struct {
	Repository string `json:"repository" param:"required"` // the repository
	// Deleted tags to restore with their images. TAG@DIGEST selects the image from the tag's
	// history.
	Tag     []string `json:"tag"`
	Digest  []string `json:"digest"`  // deleted images to restore with their tags
	Version string   `json:"version"` // moves one tag to this digest from its history
	Now     string   `json:"now"`     // with version, the digest that the tag must have now
}

// SignInRequest begins a session.
type SignInRequest struct {
	Name     string `json:"name" param:"required,blank"`     // the user
	Password string `json:"password" param:"required,blank"` // the password
	Next     string `json:"-" form:"next"`
}

// AuditSearchRequest searches the audit trail.
type AuditSearchRequest struct {
	View  string `json:"view" param:"blank"`
	Query string `json:"q" param:"blank"`
	Since string `json:"since" param:"blank"`
	Until string `json:"until" param:"blank"`
	Rows  string `json:"n" param:"blank"`
}
