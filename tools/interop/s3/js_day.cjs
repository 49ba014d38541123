// A day's work with the AWS SDK for JavaScript, as a web application does it: the server signs, and a browser uploads.

const assert = require("node:assert/strict");
const sdk = require("@aws-sdk/client-s3");
const { createPresignedPost } = require("@aws-sdk/s3-presigned-post");
const { getSignedUrl } = require("@aws-sdk/s3-request-presigner");

const s3 = new sdk.S3Client({ forcePathStyle: true });
const Bucket = "javascript";

async function read(Key) {
  const object = await s3.send(new sdk.GetObjectCommand({ Bucket, Key }));
  return object.Body.transformToString();
}

async function presignedPut(command, body) {
  const response = await fetch(await getSignedUrl(s3, command), { method: "PUT", body });
  assert.equal(response.status, 200, await response.text());
  return response.headers.get("ETag");
}

async function post(form, text) {
  const body = new FormData();
  for (const [name, value] of Object.entries(form.fields)) body.append(name, value);
  body.append("file", new Blob([text]), "a.txt");
  return (await fetch(form.url, { method: "POST", body })).status;
}

async function main() {
  await s3.send(new sdk.CreateBucketCommand({ Bucket }));
  await presignedPut(new sdk.PutObjectCommand({ Bucket, Key: "a b+ü" }), "whole");
  assert.equal(await read("a b+ü"), "whole");

  const large = "0123456789".repeat(2 << 20);
  await s3.send(new sdk.PutObjectCommand({ Bucket, Key: "large", Body: large }));
  assert.ok((await read("large")) === large);

  const upload = { Bucket, Key: "parts" };
  upload.UploadId = (await s3.send(new sdk.CreateMultipartUploadCommand(upload))).UploadId;
  const ETag = await presignedPut(new sdk.UploadPartCommand({ ...upload, PartNumber: 1 }), "part");
  await s3.send(new sdk.CompleteMultipartUploadCommand({ ...upload, MultipartUpload: { Parts: [{ PartNumber: 1, ETag }] } }));
  assert.equal(await read("parts"), "part");

  const form = await createPresignedPost(s3, { Bucket, Key: "form/${filename}", Conditions: [["content-length-range", 1, 10]] });
  assert.equal(await post(form, "posted"), 204);
  assert.equal(await post(form, "more than ten bytes"), 400);
  assert.equal(await read("form/a.txt"), "posted");

  const { Contents } = await s3.send(new sdk.ListObjectsV2Command({ Bucket }));
  await s3.send(new sdk.DeleteObjectsCommand({ Bucket, Delete: { Objects: Contents.map(({ Key }) => ({ Key })) } }));
  await s3.send(new sdk.DeleteBucketCommand({ Bucket }));
}

main();
