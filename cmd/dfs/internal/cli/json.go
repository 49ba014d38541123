package cli

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"reflect"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Everything that --json prints goes through EncodeJSON.

// EncodeJSON writes v without HTML escapes, and always writes an empty list as []. Encoding cannot
// fail for the types that the commands print.
func EncodeJSON(w io.Writer, v any, indent string) {
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	e.SetIndent("", indent)
	fillLists(reflect.ValueOf(&v).Elem())
	if err := e.Encode(v); err != nil {
		fmt.Fprintf(w, "{\"error\":%q}\n", err.Error())
		return
	}
	text := b.String()
	late := func(r rune) bool { return r >= 0x7f && unicode.IsControl(r) } // the encoder escapes the lower control characters
	for i := strings.IndexFunc(text, late); i >= 0; i = strings.IndexFunc(text, late) {
		r, n := utf8.DecodeRuneInString(text[i:])
		fmt.Fprintf(w, `%s\u%04x`, text[:i], r)
		text = text[i+n:]
	}
	io.WriteString(w, text) // w reports write errors when it is flushed
}

// fillLists replaces each nil slice in v, which encoding/json would print as null, by an empty one.
// v must be settable. fillLists copies whatever v refers to, since the caller's value may share it.
func fillLists(v reflect.Value) {
	filled := func(part reflect.Value) reflect.Value {
		own := reflect.New(part.Type()).Elem()
		own.Set(part)
		fillLists(own)
		return own
	}
	switch kind := v.Kind(); {
	case kind == reflect.Struct:
		for _, field := range v.Fields() {
			fillLists(field)
		}
	case !v.CanSet(): // not exported, and so not printed
	case kind == reflect.Slice && v.Type().Elem().Kind() != reflect.Uint8: // bytes are printed as a string
		list := reflect.MakeSlice(v.Type(), v.Len(), v.Len())
		reflect.Copy(list, v)
		for i := range list.Len() {
			fillLists(list.Index(i))
		}
		v.Set(list)
	case kind == reflect.Map && !v.IsNil():
		m := reflect.MakeMapWithSize(v.Type(), v.Len())
		for key, value := range v.Seq2() {
			m.SetMapIndex(key, filled(value))
		}
		v.Set(m)
	case kind == reflect.Pointer && !v.IsNil():
		v.Set(filled(v.Elem()).Addr())
	case kind == reflect.Interface && !v.IsNil():
		v.Set(filled(v.Elem()))
	}
}
