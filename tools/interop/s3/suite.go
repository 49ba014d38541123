//go:build ignore

// This program runs the groups of versitygw's test suite that cover the operations of dfs. The
// script beside it builds it in a copy of that module, so that no module of dfs depends on it.
// Arguments name single tests.
package main

import (
	"context"
	"log"
	"os"

	suite "github.com/versity/versitygw/tests/integration"
)

func main() {
	conf := suite.NewS3Conf(
		suite.WithEndpoint(os.Getenv("AWS_ENDPOINT_URL")), suite.WithRegion(os.Getenv("AWS_REGION")),
		suite.WithAccess(os.Getenv("AWS_ACCESS_KEY_ID")), suite.WithSecret(os.Getenv("AWS_SECRET_ACCESS_KEY")),
	)
	run := func(group func(*suite.TestState)) {
		state := suite.NewTestState(context.Background(), conf, false)
		group(state)
		state.Wait()
	}
	for _, name := range os.Args[1:] {
		test, known := suite.GetIntTests()[name]
		if !known {
			log.Fatalf("the suite has no test %s", name)
		}
		run(func(state *suite.TestState) { state.Run(test) })
	}
	if len(os.Args) > 1 {
		return
	}
	// The tests of ListBuckets come first: they expect no other buckets, and a failed test may
	// leave one.
	for _, group := range []func(*suite.TestState){
		suite.TestListBuckets, suite.TestAuthentication, suite.TestPresignedAuthentication, suite.TestRouter,
		suite.TestCreateBucket, suite.TestHeadBucket, suite.TestDeleteBucket, suite.TestGetBucketLocation,
		suite.TestPutObject, suite.TestHeadObject, suite.TestGetObject, suite.TestGetObjectAttributes, suite.TestCopyObject,
		suite.TestDeleteObject, suite.TestDeleteObjects,
		suite.TestPutObjectTagging, suite.TestGetObjectTagging, suite.TestDeleteObjectTagging,
		suite.TestListObjects, suite.TestListObjectsV2, suite.TestListObjectVersions_VD,
		suite.TestCreateMultipartUpload, suite.TestUploadPart, suite.TestUploadPartCopy, suite.TestListParts,
		suite.TestListMultipartUploads, suite.TestAbortMultipartUpload, suite.TestCompleteMultipartUpload,
		suite.TestUnsignedStreaminPayloadTrailer, suite.TestSignedStreaminPayload, suite.TestSignedStreaminPayloadTrailer,
		suite.TestNotImplementedActions,
	} {
		run(group)
	}
}
