# Installs Npcap OEM on a disposable machine, with the account in NPCAP_OEM_USERNAME and NPCAP_OEM_PASSWORD.
. "$PSScriptRoot/helpers.ps1"
$download = 'npcap-1.88-oem.exe'

Test-Claim 'Npcap installs' -Required {
    # The licence forbids redistribution, so the file stays outside the workspace and its artifacts.
    $installer = Join-Path ([IO.Path]::GetTempPath()) $download
    $password = ConvertTo-SecureString $env:NPCAP_OEM_PASSWORD -AsPlainText -Force
    $account = [pscredential]::new($env:NPCAP_OEM_USERNAME, $password)
    try {
        try {
            Invoke-WebRequest -UseBasicParsing "https://npcap.com/oem/dist/$download" -Credential $account -OutFile $installer
        } catch {
            # The full error quotes the server's page, which could name the account. GitHub masks nothing in artifacts.
            throw "cannot download ${download}: $($_.Exception.Message)"
        }
        $signature = Get-AuthenticodeSignature $installer
        if ($signature.Status -ne 'Valid') { throw "the signature of $download has the status $($signature.Status)" }
        "$download is signed by $($signature.SignerCertificate.Subject)."
        $code = (Start-Process $installer -Wait -PassThru -ArgumentList '/S /admin_only=yes').ExitCode
        if ($code) { throw "$download exited with $code" }
    } finally {
        Remove-Item $installer -ErrorAction Ignore
    }
}
