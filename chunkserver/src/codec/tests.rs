//! Tests of the code, the description and the header.

use gfs_fuzz::hex;
use gfs_proto::coding::{CODED_REQUESTS_MAX, Code, Layout, ShardHandle, ShardIndex};
use gfs_proto::id::{ChunkHandle, ChunkVersion, ClientId, RequestId, Serial};
use gfs_proto::size::{BLOCK_BYTES, CHUNK_BYTES_MAX};
use ring::digest::{Context, SHA256};

use super::samples::{CodedChunk, content_of};
use super::*;
use crate::store::{Content, Outcome, Requests};

const BLOCK: usize = BLOCK_BYTES as usize;
const HANDLE: ChunkHandle = ChunkHandle::from_raw(7);
const VERSION: ChunkVersion = ChunkVersion::from_raw(3);

fn code(text: &str) -> Code {
    text.parse().unwrap()
}
fn index(number: u32) -> ShardIndex {
    ShardIndex::new(number).unwrap()
}
fn source(content: Content) -> Source {
    Source { handle: HANDLE, version: VERSION, content }
}
fn noise(length: usize) -> Vec<u8> {
    let states = std::iter::successors(Some(1_u32), |state| {
        Some(state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223))
    });
    states.map(|state| state.to_be_bytes()[0]).take(length).collect()
}
fn requests(count: usize) -> Requests {
    let request =
        |sequence| (RequestId { client: ClientId::from_raw(9), sequence }, Outcome { offset: 1, length: 2 });
    Requests::new((5..).take(count - 1).map(request), [(ClientId::from_raw(9), 4)])
}
fn small_chunk(algorithm: HashAlgorithm) -> CodedChunk {
    let content =
        Content { requests: requests(2), sealed: true, serial: Serial::from_raw(8), ..content_of(b"abc") };
    CodedChunk::from_source(source(content), code("2+1"), algorithm, b"abc")
}

/// The expected hash is that of the output of `gf_gen_cauchy1_matrix` and `ec_encode_data` in ISA-L 2.30.
#[test]
fn both_implementations_give_the_bytes_of_isa_l() {
    const LENGTH: usize = 1021;
    let mut all_parity = Context::new(&SHA256);
    for code in (0..256).filter_map(Code::from_raw) {
        let bytes = noise(usize::from(code.data()) * LENGTH);
        let data: Vec<&[u8]> = bytes.chunks(LENGTH).collect();
        let mut parity = vec![0xff; usize::from(code.parity()) * LENGTH];
        Coder::encoder(code)
            .unwrap()
            .compute(&data, &mut parity.chunks_mut(LENGTH).collect::<Vec<_>>())
            .unwrap();
        for (index, from_library) in code.parity_indexes().zip(parity.chunks(LENGTH)) {
            let mut from_plain_code = [0xff; LENGTH];
            plain::compute_parity(&plain::factors(code, index), &data, &mut from_plain_code);
            assert!(from_plain_code == from_library, "{code}: shard {index}");
        }
        all_parity.update(&parity);
    }
    assert_eq!(
        hex(all_parity.finish().as_ref()),
        "f8275adc05eb66d79a7a4ac35b6072ebad85f2f1b37d916143bb6e594ff3b22f"
    );
}

#[test]
#[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
fn coder_uses_vector_instructions() {
    assert_ne!(Coder::encoder(code("4+2")).unwrap().instruction_set(), "scalar");
}

#[test]
fn any_k_shards_give_all_others_at_odd_lengths() {
    let bytes = noise(11 * BLOCK);
    for code in ["2+1", "2+2", "4+2", "5+3"].map(code) {
        for length in [1, BLOCK - 1, BLOCK, 4 * BLOCK + 1, 10 * BLOCK, 11 * BLOCK - 33] {
            let chunk = CodedChunk::new(HANDLE, VERSION, code, &bytes[..length]);
            assert!(chunk.payloads[..code.data().into()].concat() == bytes[..length]);
            for set in (0..1_u32 << code.shards()).filter(|set| set.count_ones() == u32::from(code.data())) {
                let sources: Vec<_> = code.indexes().filter(|index| set >> index.raw() & 1 == 1).collect();
                chunk.assert_decodes_from(&sources);
            }
            for index in code.indexes() {
                let stored = Content { sealed: true, ..content_of(&chunk.shard(index)) };
                assert_eq!(chunk.description.shard_content(index), stored);
            }
        }
    }
}

#[test]
fn coder_refuses_shards_that_do_not_fit() {
    let coder = |sources: &[u32], targets: &[u32]| {
        let indexes = |numbers: &[u32]| numbers.iter().copied().map(index).collect::<Vec<_>>();
        Coder::new(code("2+2"), &indexes(sources), &indexes(targets))
    };
    for sources in [&[][..], &[0], &[1, 1], &[0, 4], &[0, 1, 2]] {
        assert!(coder(sources, &[3]).is_err(), "{sources:?}");
    }
    assert!(coder(&[0, 1], &[]).is_err() && coder(&[0, 1], &[4]).is_err());
    let coder = coder(&[0, 1], &[2, 3]).unwrap();
    assert!(coder.compute(&[b"a"], &mut [&mut [0], &mut [0]]).is_err());
    assert!(coder.compute(&[b"a", b"b"], &mut [&mut [0]]).is_err());
    assert!(coder.compute(&[b"a", b"b"], &mut [&mut [0], &mut [0, 0]]).is_err());
}

/// Guard crc_proves_shard.
#[test]
fn swapped_shards_with_equal_checksums_are_refused() {
    let record = |body: &[u8]| [body, &crc32fast::hash(body).to_le_bytes()].concat();
    let bytes: Vec<u8> = noise(2 * (BLOCK - 4)).chunks(BLOCK - 4).flat_map(record).collect();
    let CodedChunk { description, payloads } = CodedChunk::new(HANDLE, VERSION, code("2+1"), &bytes);
    assert_eq!(description.check_blocks(index(0), 0, &payloads[1]), Ok(()));
    let mut verifier = ShardVerifier::new(&description, index(0));
    verifier.update(&payloads[1]);
    assert_eq!(verifier.finish(), Err(CodecError::BadHash { shard: ShardHandle::new(HANDLE, index(0)) }));
}

#[test]
fn damaged_or_incomplete_replica_gets_no_description() {
    let bytes = noise(4 * BLOCK);
    let blocks: Vec<&[u8]> = bytes.chunks(BLOCK).collect();
    let mut describer = Describer::new(source(content_of(&bytes)), code("2+1"), HashAlgorithm::Xxh3).unwrap();
    assert_eq!(describer.add_stripe(&[blocks[0], &[]]), Err(CodecError::WrongShards));
    describer.add_stripe(&[blocks[0], blocks[2]]).unwrap();
    let shard = ShardHandle::new(HANDLE, index(1));
    assert_eq!(describer.add_stripe(&[blocks[1], blocks[2]]), Err(CodecError::BadBlock { shard, block: 1 }));
    assert_eq!(describer.finish(), Err(CodecError::WrongShards));
}

#[test]
fn content_outside_the_limits_is_not_coded() {
    for content in [
        content_of(b""),
        Content { block_crcs: Vec::new(), ..content_of(b"abc") },
        Content { requests: requests(CODED_REQUESTS_MAX + 1), ..content_of(b"abc") },
        Content { requests: requests(2), ..content_of(b"ab") },
    ] {
        let describer = Describer::new(source(content), code("2+1"), HashAlgorithm::Xxh3);
        assert!(matches!(describer, Err(CodecError::NotCodable(_))));
    }
}

#[test]
fn header_has_its_golden_bytes() {
    const WITH_SHA256: &str = "\
        67667373686172640100000002000000b50000001e94ef657d7b88be26cb2b851549658e6d15c4ab50b1fdc0e2d56781\
        789d0d500100000007000000000000000300000000000000210000000300000001010000000900000000000000050000\
        000000000001000000020000000100000009000000000000000400000000000000c2412435b4e042b8ba7816bf8f01cf\
        ea414140de5dae2223b00361a396177a9cb410ff61f20015ade3b0c44298fc1c149afbf4c8996fb92427ae41e4649b93\
        4ca495991b7852b85520ec0b9eac98e30aad5dde8f659070bcf35c4b0c5272e40bf76c328c5dfb2879";
    const WITH_XXH3: &str = "\
676673736861726401000000020000008500000027723d23cc545e21eab665b811030ea3d466a416fbcfda8edd2dec5ab14deeab0200000007000000000000000300000000000000210000000300000001010000000900000000000000050000000000000001000000020000000100000009000000000000000400000000000000c2412435b4e042b850392f89945faf7885613a73b65ab0067f498d4624c30160d8984701d306aa9908e52872b711d98d59232e4427df437f";
    for (algorithm, golden) in [(HashAlgorithm::Sha256, WITH_SHA256), (HashAlgorithm::Xxh3, WITH_XXH3)] {
        let description = small_chunk(algorithm).description;
        let header = description.header(index(2));
        let (fields, padding) = header.split_at(52 + description.encoded().len());
        assert_eq!(hex(fields), golden);
        assert!(header.len() == BLOCK && padding.iter().all(|byte| *byte == 0));
        assert_eq!(ShardHeader::decode(&header), Ok(ShardHeader { index: index(2), description }));
    }
}

#[test]
fn changed_or_cut_header_is_never_taken_for_the_shard() {
    let description = small_chunk(HashAlgorithm::Xxh3).description;
    let header = &description.header(index(2))[..52 + description.encoded().len()];
    for bit in 0..8 * header.len() {
        let mut changed = header.to_vec();
        changed[bit / 8] ^= 1 << (bit % 8);
        assert_ne!(ShardHeader::decode(&changed).map(|header| header.index), Ok(index(2)), "bit {bit}");
        assert_eq!(ShardHeader::decode(&header[..bit / 8]), Err(CodecError::BadHeader));
    }
    assert_eq!(Description::decode(&[3, 0, 0, 0]), Err(CodecError::UnknownFormat(3)));
}

#[test]
fn longest_description_fits_into_a_header() {
    let layout = Layout::new(code("2+13"), CHUNK_BYTES_MAX);
    let crcs = vec![0; layout.shard_blocks() as usize];
    let content = Content {
        length: layout.length(),
        block_crcs: crcs.repeat(2),
        requests: requests(CODED_REQUESTS_MAX),
        ..Content::default()
    };
    let description = Description::new(
        source(content),
        layout.code(),
        vec![crcs; 13],
        HashAlgorithm::Sha256,
        vec![0; 32 * 15],
    );
    let header = description.header(index(14));
    assert_eq!(ShardHeader::length(&header[..BLOCK]), Ok(8 * BLOCK_BYTES));
    assert_eq!(ShardHeader::decode(&header), Ok(ShardHeader { index: index(14), description }));
}
