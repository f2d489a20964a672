//! Entry points for `tools/fuzz/` to decoders that are otherwise private. Only built with `--cfg fuzzing`.

/// Decodes bytes as the member metadata of every assignment strategy, and as an assignment.
pub fn group_protocol(bytes: &[u8]) {
    crate::consumer::read_group_bytes(bytes);
}
