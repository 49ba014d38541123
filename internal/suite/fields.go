package suite

import "reflect"

// This file is for tests which show that a copy of a record loses no field, not even a future one.

// Fill gives each exported field of a struct a value other than zero. It takes a pointer.
func Fill(record any) { fill(reflect.ValueOf(record).Elem()) }

func fill(v reflect.Value) {
	switch {
	case !v.CanSet():
	case v.Kind() == reflect.Struct:
		for _, field := range v.Fields() {
			fill(field)
		}
	case v.Kind() == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
	case v.Kind() == reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fill(v.Index(0))
	case v.Kind() == reflect.Map:
		v.Set(reflect.MakeMap(v.Type()))
	case v.Kind() == reflect.Bool:
		v.SetBool(true)
	default: // A string or a number.
		v.Set(reflect.ValueOf(1).Convert(v.Type()))
	}
}

// ZeroFields returns the names of a struct's exported fields that are zero. It takes a pointer.
func ZeroFields(record any) (names []string) {
	for field, value := range reflect.ValueOf(record).Elem().Fields() {
		if field.IsExported() && value.IsZero() {
			names = append(names, field.Name)
		}
	}
	return names
}
