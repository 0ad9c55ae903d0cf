name: Evidence
description: Prints the job's table of results, and uploads its logs and captures.
inputs:
  status:
    description: The status of the job.
    required: true
  os:
    description: The runner's image, which distinguishes the artifacts of a matrix.
    default: linux
runs:
  using: composite
  steps:
    # A lost capture must not block a release.
    - if: always() && runner.os == 'Windows'
      continue-on-error: true
      shell: powershell
      run: |
        . ./tests/windows/machine.ps1
        Stop-Capture
    - if: always()
      shell: bash
      run: .ci/evidence finish "$STATUS"
      env:
        STATUS: ${{ inputs.status }}
    - if: always()
      uses: actions/upload-artifact@v7
      with:
        name: evidence-${{ github.job }}-${{ inputs.os }}
        path: evidence
        overwrite: true
