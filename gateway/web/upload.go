package web

import (
	"context"
	"errors"
	"fmt"
	"io"
	"mime/multipart"
	"net/http"
	"net/url"
	"strings"

	"dfs/client"
	"dfs/gateway/door"
)

// fieldBytes bounds a form, or a field of one, that has no file in it.
const fieldBytes = 4096

// uploadFiles bounds the files of one upload, whose names are kept.
const uploadFiles = 10_000

// targetDir returns the directory in which a request wants to make something, or answers why not.
func (q *request) targetDir(p string) (*client.FileInfo, bool) {
	if q.ReadOnly {
		q.refuse(http.StatusForbidden, "You may only read.")
		return nil, false
	}
	ctx, cancel := door.WithMasterTimeout(q.r.Context())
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

// changeFailed answers that a change in a directory has failed. what is a sentence about the change.
func (q *request) changeFailed(p string, dir *client.FileInfo, what string, err error) {
	status, why := q.explain(err)
	if door.KeyEnded(q.r.Context()) {
		status, why = http.StatusForbidden, "Your sign-in, or its key, was removed or has ended."
	}
	if status == http.StatusServiceUnavailable || q.r.Context().Err() != nil { // there is no listing to be had
		q.fail(p, userError{status, what + " " + why})
		return
	}
	ctx, cancel := door.WithMasterTimeout(q.r.Context())
	defer cancel()
	q.directory(ctx, p, dir, status, what+" "+why)
}

// outcomeUnknown reports whether a change may have been made in spite of an error.
func outcomeUnknown(err error) bool {
	return door.IsUnavailable(err) || errors.Is(err, context.Canceled) || errors.Is(err, client.ErrUnknownSession) || errors.Is(err, client.ErrNoSpace)
}

// mkdir makes the directory that the field name asks for.
func (q *request) mkdir(p string) {
	dir, ok := q.targetDir(p)
	if !ok {
		return
	}
	q.r.Body = http.MaxBytesReader(q.w, q.r.Body, fieldBytes)
	err := q.r.ParseForm()
	name := q.r.PostForm.Get("name")
	if err != nil {
		err = badRequest("The form is too long, or not well-formed.")
	} else if err = checkName(name); err == nil {
		ctx, cancel := door.WithMasterTimeout(q.r.Context())
		defer cancel()
		err = q.FS.Mkdir(ctx, child(p, name), door.DefaultModes(0o777).In(dir))
	}
	switch {
	case outcomeUnknown(err):
		q.changeFailed(p, dir, "The directory may not have been made.", err)
	case err != nil:
		q.changeFailed(p, dir, "The directory was not made.", err)
	default:
		q.redirect(q.link("/files", child(p, name)))
	}
}

// upload stores the files of a form while they arrive, up to the first that fails. Fields count for
// what follows them: replace allows to replace files, and name, escaped as in an address, is that
// of the next file. With check nothing is stored, and 204 says that nothing stands in the way: a
// browser that is still sending may lose a refusal, so the script asks first, without the bytes.
func (q *request) upload(p string) {
	dir, ok := q.targetDir(p)
	if !ok {
		return
	}
	u := uploading{request: q, path: p, dir: dir, names: map[string]bool{}}
	form, err := q.r.MultipartReader()
	if err != nil {
		err = badRequest("The request is no form with files.")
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
		what = "The rest was not stored."
	}
	if u.stored > 0 {
		what = "Stored " + count(u.stored, "file") + ". " + what
	}
	q.changeFailed(p, dir, what, err)
}

// uploading is how far an upload has got.
type uploading struct {
	*request
	path      string
	dir       *client.FileInfo
	replace   bool
	check     bool   // nothing is to be stored
	checked   bool   // a file could be made
	name      string // of the file that is next, or under way
	uncertain bool   // the master has not said whether that one has got its name
	stored    int64
	names     map[string]bool // of the files so far
}

func (u *uploading) all(form *multipart.Reader) error {
	for {
		part, err := form.NextRawPart()
		if err == io.EOF { // and no error that wraps it: that is a form without its end
			return nil
		} else if err != nil {
			return badRequest("The form has not arrived whole, or is not well-formed.")
		}
		if sent, isFile := fileName(part); isFile {
			if u.name == "" {
				u.name = sent
			}
			if u.name == "" { // a browser's word for no file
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
			return badRequest("A field of the form is too long, or has not arrived whole.")
		case part.FormName() == "replace":
			u.replace = string(value) == "yes"
		case part.FormName() == "check":
			u.check = true
		case part.FormName() == "name":
			if u.name, err = url.PathUnescape(string(value)); err != nil {
				return badRequest("The name is not well-formed.")
			}
		}
	}
}

// formEscapes undoes what browsers do to the name of a file (HTML, multipart/form-data encoding).
var formEscapes = strings.NewReplacer("%22", `"`, "%0A", "\n", "%0D", "\r")

// fileName returns the name of the file in a part of a form. Part.FileName would take a backslash
// for an escape, which it is not with browsers, and would make a name of a path.
func fileName(part *multipart.Part) (name string, isFile bool) {
	_, rest, quoted := strings.Cut(part.Header.Get("Content-Disposition"), `; filename="`)
	if end := strings.LastIndexByte(rest, '"'); quoted && end >= 0 {
		return formEscapes.Replace(rest[:end]), true
	}
	return part.FileName(), part.FileName() != ""
}

// explainExists adds to the error of a name that a file has what the user can do.
func explainExists(err error) error {
	if errors.Is(err, client.ErrExist) {
		return userError{http.StatusConflict, "The name is taken: choose “Replace files that are there” to store it all the same."}
	}
	return err
}

// store writes a file without a name, and gives it one when it is whole and on stable storage.
func (u *uploading) store(content io.Reader) error {
	if err := checkName(u.name); err != nil {
		return err
	}
	switch {
	case u.names[u.name]:
		return userError{http.StatusConflict, "Two of the files have this name."}
	case len(u.names) == uploadFiles:
		return badRequest("One upload takes up to %s.", count(uploadFiles, "file"))
	}
	u.names[u.name] = true
	d := door.Draft{FS: u.FS, Path: child(u.path, u.name), Modes: door.DefaultModes(0o666), Replace: u.replace, KeepPermissions: true}
	ctx, cancel := door.WithMasterTimeout(u.r.Context())
	defer cancel()
	switch old, err := d.Existing(ctx); {
	case old != nil && !old.Mode().IsRegular(): // the page of a link shows what it leads to
		return userError{http.StatusConflict, "The name is that of a symbolic link or a special file, which an upload does not replace."}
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
