// Package conf reads, prints and checks the keys of a configuration: the fields of a struct that
// have a tag `toml`, which is the key's name. What a key may be stands beside it, in other tags,
// and holds whoever gives the value:
//
//	choice  the words that it can be: "auto, process or lease"
//	range   the least and the greatest value: "1s to 8760h"
//	usage   what it means, for people
//
// Fields are strings, lists of strings, int, time.Duration or Size. Nothing here knows where values
// come from.
package conf

import (
	"cmp"
	"encoding"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Key is one key, with the field that has its value.
type Key struct {
	Name  string
	Value reflect.Value
	Tag   reflect.StructTag
}

// Given is the value of a key that somebody has set, as text.
type Given struct {
	Name, Value string
	Origin      string // a file, an environment variable or a flag
}

// Keys returns the keys of the struct that config points to, in the order of its fields.
func Keys(config any) []Key {
	value := reflect.ValueOf(config).Elem()
	var all []Key
	for _, f := range reflect.VisibleFields(value.Type()) {
		if name := f.Tag.Get("toml"); name != "" {
			all = append(all, Key{name, value.FieldByIndex(f.Index), f.Tag})
		}
	}
	return all
}

// Spelled returns the name of a key that may be written as a flag is, with "-" for "_", and in
// capitals.
func Spelled(name string) string { return strings.ToLower(strings.ReplaceAll(name, "-", "_")) }

// Usage says what the key means.
func (k Key) Usage() string { return k.Tag.Get("usage") }

// Allowed says which values the key can have; "" when there is no rule.
func (k Key) Allowed() string { return cmp.Or(k.Tag.Get("choice"), k.Tag.Get("range")) }

// Flag is the name of the key's flag.
func (k Key) Flag() string { return strings.ReplaceAll(k.Name, "_", "-") }

// Set gives the key a value from text. Blanks around it mean nothing.
func (k Key) Set(text string) error {
	text = strings.TrimSpace(text)
	if u, ok := k.Value.Addr().Interface().(encoding.TextUnmarshaler); ok {
		return u.UnmarshalText([]byte(text))
	}
	switch k.Value.Interface().(type) {
	case string:
		k.Value.SetString(text)
	case int:
		n, err := strconv.Atoi(text)
		if err != nil {
			return fmt.Errorf("%q is not a number", text)
		}
		k.Value.SetInt(int64(n))
	case time.Duration:
		d, err := time.ParseDuration(strings.ReplaceAll(text, " ", ""))
		if err != nil {
			return fmt.Errorf("%q is not a duration such as 500ms, 30s, 1m30s or 12h", text)
		}
		k.Value.SetInt(int64(d))
	case []string:
		var list []string
		for item := range strings.SplitSeq(text, ",") {
			if item = strings.TrimSpace(item); item != "" {
				list = append(list, item)
			}
		}
		k.Value.Set(reflect.ValueOf(list))
	default:
		return errors.New("cannot be given as text")
	}
	return nil
}

// Text is the value as Set takes it.
func (k Key) Text() string {
	switch v := k.Value.Interface().(type) {
	case encoding.TextMarshaler:
		if b, err := v.MarshalText(); err == nil {
			return string(b)
		}
	case []string:
		return strings.Join(v, ",")
	}
	return fmt.Sprint(k.Value.Interface())
}

// Check returns "", or what is wanted instead of the value. A word of a choice may be written in
// capitals. An error is one of the program.
func (k Key) Check() (want string, err error) {
	if allowed := k.Tag.Get("choice"); allowed != "" {
		word := strings.ToLower(k.Value.String())
		if !slices.Contains(strings.Split(strings.ReplaceAll(allowed, " or ", ", "), ", "), word) {
			return allowed, nil
		}
		k.Value.SetString(word)
		return "", nil
	}
	allowed := k.Tag.Get("range")
	if allowed == "" {
		return "", nil
	}
	low, high, _ := strings.Cut(allowed, " to ")
	least, most := k, k
	least.Value, most.Value = reflect.New(k.Value.Type()).Elem(), reflect.New(k.Value.Type()).Elem()
	if err := errors.Join(least.Set(low), most.Set(high)); err != nil {
		return "", fmt.Errorf("the range of %s: %w", k.Name, err)
	}
	if n := k.Value.Int(); n < least.Value.Int() || n > most.Value.Int() {
		return allowed, nil
	}
	return "", nil
}
