package web

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"mime/multipart"
	"net/http"
	"net/url"
	"strings"

	"dfs/client"
	"dfs/gateway/internal/frontend"
)

// fieldBytes bounds the size of a form or form field that holds no file.
const fieldBytes = 4096

// uploadFiles bounds the number of files in one upload, because their names stay in memory.
const uploadFiles = 10_000

// targetDir returns the directory in which a request wants to create an entry. On failure it sends
// the error page and returns false.
func (q *request) targetDir(p string) (*client.FileInfo, bool) {
	if q.ReadOnly {
		q.refuse(q.explain(errReadOnly))
		return nil, false
	}
	ctx, cancel := frontend.WithMasterTimeout(q.r.Context())
	defer cancel()
	dir, err := q.FS.Stat(ctx, p)
	if err == nil && !dir.IsDir() {
		err = client.ErrNotDir
	}
	if err != nil {
		q.fail(p, err)
	}
	return dir, err == nil
}

// changeFailed reports that a change in a directory has failed. what is a sentence about the
// change.
func (q *request) changeFailed(p string, dir *client.FileInfo, what string, err error) {
	status, why := q.explainChange(err)
	if status == http.StatusServiceUnavailable || q.r.Context().Err() != nil { // a listing would fail too
		q.fail(p, userError{status, what + " " + why})
		return
	}
	ctx, cancel := frontend.WithMasterTimeout(q.r.Context())
	defer cancel()
	q.directory(ctx, p, dir, status, what+" "+why)
}

// outcomeUnknown reports whether a change may have taken effect despite an error.
func outcomeUnknown(err error) bool {
	return frontend.IsUnavailable(err) || errors.Is(err, context.Canceled) || errors.Is(err, client.ErrUnknownSession) ||
		errors.Is(err, client.ErrNoSpace) && !errors.Is(err, client.ErrQuota)
}

// mkdir creates the directory that the form field "name" specifies.
func (q *request) mkdir(p string) {
	dir, ok := q.targetDir(p)
	if !ok {
		return
	}
	err := q.parseForm()
	name := q.r.PostForm.Get("name")
	if err = cmp.Or(err, checkName(name)); err == nil {
		ctx, cancel := frontend.WithMasterTimeout(q.r.Context())
		defer cancel()
		err = q.FS.Mkdir(ctx, child(p, name), frontend.DefaultModes(0o777).In(dir))
	}
	switch {
	case outcomeUnknown(err):
		q.changeFailed(p, dir, "The directory may not have been created.", err)
	case err != nil:
		q.changeFailed(p, dir, "The directory was not created.", err)
	default:
		q.redirect(q.link("/files", child(p, name)))
	}
}

// upload stores the files of a form as they arrive, and stops at the first failure. Fields apply to
// the parts that follow them: "replace" allows replacing files, and "name" is the URL-escaped name
// of the next file. With "check", upload stores nothing and answers 204 if the upload would be
// accepted. A browser that is still sending may miss a refusal, so the script first checks without
// the bytes.
func (q *request) upload(p string) {
	dir, ok := q.targetDir(p)
	if !ok {
		return
	}
	u := uploading{request: q, path: p, dir: dir, names: map[string]bool{}}
	form, err := q.r.MultipartReader()
	if err != nil {
		err = badRequest("The request is not a multipart form.")
	} else if err = u.all(form); err == nil && u.checked {
		q.w.WriteHeader(http.StatusNoContent)
		return
	} else if err == nil && u.stored == 0 {
		err = badRequest("Choose a file first.")
	}
	if err == nil {
		q.redirect(fmt.Sprintf("%s?stored=%d", q.link("/files", p), u.stored))
		return
	}
	what := "Nothing was stored."
	switch {
	case u.name != "" && u.check:
		what = "Nothing was stored, because of “" + text(u.name) + "”."
	case u.name != "" && u.uncertain:
		what = "“" + text(u.name) + "” may not have been stored."
	case u.name != "":
		what = "“" + text(u.name) + "” was not stored."
	case u.stored > 0:
		what = "The remaining files were not stored."
	}
	if u.stored > 0 {
		what = "Stored " + count(u.stored, "file") + ". " + what
	}
	q.changeFailed(p, dir, what, err)
}

// uploading is the progress of one upload request.
type uploading struct {
	*request
	path      string
	dir       *client.FileInfo
	replace   bool
	check     bool   // dry run
	checked   bool   // the dry run was able to create a file
	name      string // of the next or current file
	uncertain bool   // it is unknown whether that file was published
	stored    int64
	names     map[string]bool // of the files so far
}

func (u *uploading) all(form *multipart.Reader) error {
	defer u.HoldIfInBucket(u.r.Context(), u.path, u.dir)()
	for {
		part, err := form.NextRawPart()
		if err == io.EOF { // not errors.Is: a wrapped EOF means a truncated form
			return nil
		} else if err != nil {
			return badRequest("The form is incomplete or malformed.")
		}
		if sent, isFile := fileName(part); isFile {
			if u.name == "" {
				u.name = sent
			}
			if u.name == "" { // browsers send this if no file was chosen
				continue
			}
			if err := u.store(part); err != nil {
				return err
			}
			u.name = ""
			continue
		}
		value, err := io.ReadAll(io.LimitReader(part, fieldBytes+1))
		switch {
		case err != nil || len(value) > fieldBytes:
			return badRequest("A form field is too long or incomplete.")
		case part.FormName() == "replace":
			u.replace = string(value) == "yes"
		case part.FormName() == "check":
			u.check = true
		case part.FormName() == "name":
			if u.name, err = url.PathUnescape(string(value)); err != nil {
				return badRequest("The name is malformed.")
			}
		}
	}
}

// formEscapes reverses the browsers' escaping of file names (HTML, multipart/form-data encoding).
var formEscapes = strings.NewReplacer("%22", `"`, "%0A", "\n", "%0D", "\r")

// fileName returns the file name in a part of a form. Part.FileName would treat a backslash as an
// escape, which browsers do not, and would reduce a path to its last element.
func fileName(part *multipart.Part) (name string, isFile bool) {
	_, rest, quoted := strings.Cut(part.Header.Get("Content-Disposition"), `; filename="`)
	if end := strings.LastIndexByte(rest, '"'); quoted && end >= 0 {
		return formEscapes.Replace(rest[:end]), true
	}
	return part.FileName(), part.FileName() != ""
}

// explainExists replaces ErrExist with a message that tells the user what to do.
func explainExists(err error) error {
	if errors.Is(err, client.ErrExist) {
		return userError{http.StatusConflict, "The name already exists. Select “Replace existing files” to overwrite the file."}
	}
	return err
}

// store writes an unnamed file, and publishes it when it is complete and durable.
func (u *uploading) store(content io.Reader) error {
	if err := checkName(u.name); err != nil {
		return err
	}
	switch {
	case u.names[u.name]:
		return userError{http.StatusConflict, "Two of the files have this name."}
	case len(u.names) == uploadFiles:
		return badRequest("An upload can contain at most %s.", count(uploadFiles, "file"))
	}
	u.names[u.name] = true
	d := frontend.Draft{FS: u.FS, Path: child(u.path, u.name), Modes: frontend.DefaultModes(0o666), Replace: u.replace, KeepPermissions: true}
	ctx, cancel := frontend.WithMasterTimeout(u.r.Context())
	defer cancel()
	switch old, err := d.Existing(ctx); {
	case old != nil && !old.Mode().IsRegular(): // a link's page shows its target, not the link
		return userError{http.StatusConflict, "An upload cannot replace a symbolic link or a special file."}
	case err != nil || u.checked:
		return explainExists(err)
	}
	f, err := d.Begin(ctx, u.dir)
	if err != nil {
		return err
	}
	defer closeQuietly(f)
	if u.checked = u.check; u.checked {
		return nil
	}
	if _, err := u.Receive(u.w, u.r, f, content); err != nil {
		return err
	}
	err = d.Publish(u.r.Context())
	if u.uncertain = outcomeUnknown(err); err == nil {
		u.stored++
	}
	return explainExists(err)
}
