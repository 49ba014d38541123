package s3

import (
	"encoding/xml"
	"fmt"
	"slices"

	"dfs/client"
	"dfs/gateway/internal/s3/objects"
	"dfs/gateway/internal/s3/s3err"
)

// S3's ACLs are a view of a file's permissions, which alone decide on access.

const (
	aclHeader = "X-Amz-Acl"

	allUsers           = "http://acs.amazonaws.com/groups/global/AllUsers"
	authenticatedUsers = "http://acs.amazonaws.com/groups/global/AuthenticatedUsers"
)

// inPublicBucket reports whether the administrator allows unsigned reads in the request's bucket.
func (q *Request) inPublicBucket() bool { return slices.Contains(q.front.cfg.PublicBuckets, q.bucket) }

func errNotPublic() error {
	return s3err.New(s3err.NotImplemented, "The ACL public-read needs a bucket that the administrator has listed in s3_public_buckets.")
}

// requestedAccess returns the canned ACL of a request that creates something. Many tools send
// "private" with every upload, so there it counts only if ignoring it would publish the object.
func (q *Request) requestedAccess() objects.Access {
	switch access := objects.Access(q.r.Header.Get(aclHeader)); {
	case q.inPublicBucket() && access == objects.PublicRead:
		return access
	case access != objects.Private:
	case q.inPublicBucket(), q.op.copies, q.op.name == "CreateBucket":
		return access
	case q.op.name == "CreateMultipartUpload":
		return objects.PrivateIfCopied
	}
	return ""
}

type grantee struct {
	Namespace   string `xml:"xmlns:xsi,attr"`
	Type        string `xml:"xsi:type,attr"`
	ID          string `xml:",omitempty"`
	DisplayName string `xml:",omitempty"`
	URI         string `xml:",omitempty"`
}

type grant struct {
	Grantee    grantee
	Permission string
}

// granteeOf returns those to whom an entry of a file's ACL applies.
func (q *Request) granteeOf(e client.ACLEntry, a *client.Attr) grantee {
	g := grantee{Namespace: "http://www.w3.org/2001/XMLSchema-instance", Type: "CanonicalUser"}
	switch e.Tag {
	case client.ACLOwner:
		e.ID = a.UID
	case client.ACLOwnerGroup:
		e.ID = a.GID
	}
	switch e.Tag {
	case client.ACLOwner, client.ACLUser:
		who := q.ownerOf(e.ID)
		g.ID, g.DisplayName = who.ID, who.DisplayName
	case client.ACLOwnerGroup, client.ACLGroup:
		g.ID, g.DisplayName = fmt.Sprint("group:", e.ID), q.front.cfg.Names.Group(e.ID)
	default:
		if g.Type, g.URI = "Group", authenticatedUsers; q.inPublicBucket() {
			g.URI = allUsers
		}
	}
	return g
}

// getACL describes a bucket or an object. It omits an entry that gives no more than everybody has.
func (q *Request) getACL(b objects.Bucket) error {
	a, entries, err := b.Permissions(q.r.Context(), q.key)
	if err != nil {
		return err
	}
	grants := []grant{{q.granteeOf(entries[0], a), "FULL_CONTROL"}}
	for _, e := range entries[1:] {
		if e.Tag != client.ACLOther {
			e.Perm &^= entries[len(entries)-1].Perm
		}
		for i, permission := range []string{"READ", "WRITE"} {
			if e.Perm&(4>>i) != 0 {
				grants = append(grants, grant{q.granteeOf(e, a), permission})
			}
		}
	}
	return q.writeXML(struct {
		XMLName xml.Name
		Owner   *owner
		Grants  []grant `xml:"AccessControlList>Grant"`
	}{elementName("AccessControlPolicy"), q.ownerOf(a.UID), grants})
}

// putACL applies "private" or "public-read" to a bucket or an object.
func (q *Request) putACL(b objects.Bucket) error {
	access := objects.Access(q.r.Header.Get(aclHeader))
	err := q.readSmallBody(func(text []byte) (err error) {
		if access == "" {
			access, err = q.cannedACL(b, text)
		} else if len(text) > 0 {
			err = s3err.New(s3err.InvalidRequest, "The request has an ACL both in x-amz-acl and in its body.")
		}
		return err
	})
	switch {
	case err != nil:
		return err
	case access == objects.PublicRead && !q.inPublicBucket():
		return errNotPublic()
	case access != objects.Private && access != objects.PublicRead:
		return s3err.New(s3err.NotImplemented, "dfs implements only the ACLs private and public-read. Use 'dfs chmod' or 'dfs setfacl' for others.")
	}
	return b.SetAccess(q.r.Context(), q.key, access)
}

// cannedACL returns the canned ACL that a document spells out, or "" if there is none.
func (q *Request) cannedACL(b objects.Bucket, text []byte) (objects.Access, error) {
	var policy struct {
		XMLName xml.Name `xml:"AccessControlPolicy"`
		Grants  []grant  `xml:"AccessControlList>Grant"`
	}
	if err := decodeXML(text, &policy); err != nil {
		return "", err
	}
	a, _, err := b.Permissions(q.r.Context(), q.key)
	if err != nil {
		return "", err
	}
	access := objects.Private
	for _, g := range policy.Grants {
		switch {
		case g.Grantee.URI == allUsers && g.Permission == "READ":
			access = objects.PublicRead
		case g.Grantee.ID != q.ownerOf(a.UID).ID || g.Permission != "FULL_CONTROL":
			return "", nil
		}
	}
	return access, nil
}
