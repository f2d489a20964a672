"""Runs a command next to an S3 server. `HEADWATER_TEST_S3` names an empty prefix there."""

import os
import subprocess
import sys

import boto3

from support.lakes import Minio

if __name__ == "__main__":
    with Minio() as server:
        os.environ.update(server.variables, HEADWATER_TEST_S3="s3://tests/prefix")
        boto3.Session().client("s3").create_bucket(Bucket="tests")
        sys.exit(subprocess.call(sys.argv[1:]))
