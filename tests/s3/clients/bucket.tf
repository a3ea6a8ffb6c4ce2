terraform {
  required_providers {
    aws = { source = "registry.terraform.io/hashicorp/aws" }
  }
}

provider "aws" {
  s3_use_path_style           = true
  skip_credentials_validation = true
  skip_metadata_api_check     = true
  skip_requesting_account_id  = true
}

variable "team" {}

resource "aws_s3_bucket" "managed" {
  bucket = "managed"
  tags   = { team = var.team }
}

resource "aws_s3_bucket_lifecycle_configuration" "managed" {
  bucket = aws_s3_bucket.managed.id

  rule {
    id     = "tmp"
    status = "Enabled"
    filter { prefix = "tmp/" }
    expiration { days = 7 }
  }

  rule {
    id     = "tagged"
    status = "Enabled"
    filter {
      and {
        prefix = "logs/"
        tags   = { keep = "no" }
      }
    }
    expiration { days = 30 }
  }

  rule {
    id     = "uploads"
    status = "Enabled"
    filter {}
    abort_incomplete_multipart_upload { days_after_initiation = 1 }
  }
}

resource "aws_s3_bucket_public_access_block" "managed" {
  bucket            = aws_s3_bucket.managed.id
  block_public_acls = false
}

resource "aws_s3_bucket_acl" "managed" {
  bucket = aws_s3_bucket_public_access_block.managed.bucket
  acl    = "public-read"
}

resource "aws_s3_object" "note" {
  bucket  = aws_s3_bucket.managed.id
  key     = "tmp/note"
  content = "hello"
}
